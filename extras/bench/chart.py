#!/usr/bin/env python3
"""Draws docs/comparison.svg from the tables in docs/performance.md, which `peers.py` prints."""
import re
from pathlib import Path
from typing import NamedTuple

DOCS = Path(__file__).resolve().parents[2] / 'docs'


class Panel(NamedTuple):
    title: str
    hint: str
    # The heading of a table, and a pattern for the titles of its rows.
    # If several rows match, their cells are added up.
    table: str
    rows: str
    # The format of a value. Panels with the same format share a scale.
    form: str
    needs_icmp: bool = False


FAILOVER = 'seconds until all members fail over'
DEATH = 'seconds until all members report the death'
PROGRAM = 'a small program'
FAULTY_DEAD = 'faulty member reported dead, % of observers'
HEALTHY_DEAD = 'false deaths of healthy members, seen by healthy members'
SECTIONS = {
    'Failover': [
        Panel('Killed process', 'until no member uses it', FAILOVER, 'killed process', '{:.1f} s',
              needs_icmp=True),
        Panel('Dead host', 'the others wait for the death', FAILOVER, 'dead host', '{:.1f} s'),
        Panel('Hung process', 'shorter is better', FAILOVER, 'hung process', '{:.1f} s'),
    ],
    'Deaths': [
        Panel('Killed process', 'until all members report it', DEATH, 'killed process', '{:.1f} s'),
        Panel('Dead host', 'shorter is better', DEATH, 'dead host', '{:.1f} s'),
        Panel('Hung process', 'swim waits if the host responds', DEATH, 'hung process', '{:.1f} s'),
    ],
    'Mistakes': [
        Panel('Link down for 4 s', 'observers that drop the member', FAULTY_DEAD,
              'link down for 4 s', '{:.0f}%'),
        Panel('Host frozen for 6 s', 'observers that drop the member', FAULTY_DEAD,
              'host frozen for 6 s', '{:.0f}%'),
        Panel('Healthy members dropped', 'reports in four scenarios †', HEALTHY_DEAD, '.*',
              '{:,.0f}'),
    ],
    'Footprint': [
        Panel('Stripped binary', 'a small program on each crate', PROGRAM, 'stripped binary, KiB',
              '{:,.0f} KiB'),
        Panel('Dependencies', 'crates that it compiles', PROGRAM, 'dependencies', '{:.0f}'),
        Panel('Clean build', 'CPU time', PROGRAM, 'clean build, CPU seconds', '{:.0f} s'),
    ],
}
CAPTION = [
    '32 real processes, default settings. Times: medians of ten rounds. Mistakes: one '
    'run of each fault.',
    '“swim” reports a death. “swim watch” is its default list of healthy members, which drops a '
    'member while it is suspected.',
    '* Needs ICMP errors, which swim-tokio reads on Linux. Without them, the time is that of a '
    'dead host.',
    '† Summed over healthy observers, during these two faults, CPU starvation and 30% packet loss.',
]
# In pixels.
WIDTH, HEIGHT, SECTION_HEIGHT, MARGIN = 830, 790, 184, 16
PANELS_LEFT, PANEL_WIDTH, MAX_BAR_WIDTH = 132, 228, 134
BARS_TOP, ROW_HEIGHT, BAR_HEIGHT, LINE_HEIGHT = 62, 20, 16, 19
BLUE, GRAY, BLACK, MUTED = '#0072b2', '#a0a8b0', '#1f2328', '#59636e'


def main():
    tables = read_tables((DOCS / 'performance.md').read_text())
    elements = '\n'.join(draw(tables))
    (DOCS / 'comparison.svg').write_text(
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" '
        f'viewBox="0 0 {WIDTH} {HEIGHT}" font-family="Helvetica, Arial, sans-serif">\n'
        f'{elements}\n</svg>\n', encoding='utf-8')


def draw(tables):
    # An opaque background keeps the chart readable on a dark page.
    yield rectangle(0, 0, WIDTH, HEIGHT, 'white')
    for number, (title, panels) in enumerate(SECTIONS.items()):
        yield f'<g transform="translate(0 {number * SECTION_HEIGHT})">'
        yield text(MARGIN, BARS_TOP - 14 - LINE_HEIGHT, title, size=18, weight='bold')
        yield from draw_section(tables, panels)
        yield '</g>'
    for number, line in enumerate(CAPTION, 1 - len(CAPTION)):
        yield text(MARGIN, HEIGHT - MARGIN + number * LINE_HEIGHT, line, size=13, color=MUTED)


def draw_section(tables, panels):
    names = tables[panels[0].table][0][1:]
    for row, name in enumerate(names):
        yield bar_label(MARGIN, row, name)
    for column, panel in enumerate(panels):
        same_scale = [other for other in panels if other.form == panel.form]
        longest = max(max(values(tables, other)) for other in same_scale)
        left = PANELS_LEFT + column * PANEL_WIDTH
        yield text(left, BARS_TOP - 14 - LINE_HEIGHT, panel.title, weight='bold')
        yield text(left, BARS_TOP - 14, panel.hint, size=13, color=MUTED)
        for row, (name, value) in enumerate(zip(names, values(tables, panel), strict=True)):
            is_swim = name.startswith('swim')
            width = round(MAX_BAR_WIDTH * value / longest) if longest else 0
            top = BARS_TOP + row * ROW_HEIGHT
            yield rectangle(left, top, max(width, 1), BAR_HEIGHT, BLUE if is_swim else GRAY)
            footnote = ' *' if is_swim and panel.needs_icmp else ''
            yield bar_label(left + width + 6, row, panel.form.format(value) + footnote)


def values(tables, panel):
    """A cell starts with its value, which a range may follow."""
    rows = [cells for title, *cells in tables[panel.table][2:] if re.fullmatch(panel.rows, title)]
    return [sum(float(cell.split()[0].replace(',', '')) for cell in column)
            for column in zip(*rows)]


def read_tables(document):
    """Returns the rows of each table, as lists of cells, by the table's first cell."""
    tables = [[[cell.strip() for cell in line.split('|')[1:-1]] for line in table.splitlines()]
              for table in re.findall(r'(?:^\|.*\n)+', document, re.M)]
    return {rows[0][0]: rows for rows in tables}


def bar_label(x, row, content):
    baseline = BARS_TOP + row * ROW_HEIGHT + BAR_HEIGHT - 3
    return text(x, baseline, content, weight='bold' if row == 0 else 'normal')


def text(x, y, content, size=14, weight='normal', color=BLACK):
    return (f'<text x="{x}" y="{y}" font-size="{size}" font-weight="{weight}" fill="{color}">'
            f'{content}</text>')


def rectangle(x, y, width, height, color):
    return f'<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="{color}"/>'


if __name__ == '__main__':
    main()
