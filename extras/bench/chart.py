#!/usr/bin/env python3
"""Draws docs/comparison.svg from the tables in docs/comparison.md, which `peers.py` prints."""
import re
from pathlib import Path
from typing import NamedTuple

DOCS = Path(__file__).resolve().parents[2] / 'docs'


class Panel(NamedTuple):
    title: str
    hint: str
    # A pattern for the headings of table rows. If several match, their cells are added up.
    rows: str
    # The format of a value. Panels with the same format share a scale.
    form: str
    needs_icmp: bool = False


TIME = ': all others know after, s'
DEATHS = ': troubled, per 100 faults'
# The title of each section, the heading of its table, and its panels.
SECTIONS = [
    ('Speed', '', [
        Panel('Killed process detected', 'shorter is better', f'killed process{TIME}', '{:.1f} s',
              needs_icmp=True),
        Panel('Dead host detected', 'shorter is better', f'dead host{TIME}', '{:.1f} s'),
        Panel('Hung process detected', 'swim waits if the host responds',
              f'paused process{TIME}', '{:.1f} s', needs_icmp=True),
    ]),
    ('Mistakes', '32 members', [
        Panel('Link down for 4 s', 'observers that report a death', f'outage of 4 s{DEATHS}',
              '{:.0f}%'),
        Panel('Host frozen for 6 s', 'observers that report a death',
              f'machine stall of 6 s{DEATHS}', '{:.0f}%'),
        Panel('Healthy bystanders', 'false death reports †', '[^|]*: healthy, reported by healthy',
              '{:,.0f}'),
    ]),
]
CAPTION = [
    'Real processes. Speed: median time until all others know, 8 members. Mistakes: one run, 8 of '
    '32 members have the fault.',
    '* Needs ICMP errors, which swim-tokio reads on Linux. Without them, the time is that of a '
    'dead host.',
    '† Summed over healthy observers, during these two faults, CPU starvation and 30% packet loss.',
    'With 32 members, a dead host is detected after {0:.1f} s by swim, {1:.1f} s by Serf, and '
    '{4:.1f} s by swim with the higher tolerance.',
]
# In pixels.
WIDTH, HEIGHT, SECTION_HEIGHT, MARGIN = 830, 489, 196, 16
PANELS_LEFT, PANEL_WIDTH, MAX_BAR_WIDTH = 172, 216, 146
BARS_TOP, ROW_HEIGHT, BAR_HEIGHT, LINE_HEIGHT = 62, 26, 18, 19
BLUE, GRAY, BLACK, MUTED = '#0072b2', '#a0a8b0', '#1f2328', '#59636e'


def main():
    document = (DOCS / 'comparison.md').read_text()
    elements = '\n'.join(draw(document))
    (DOCS / 'comparison.svg').write_text(
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" '
        f'viewBox="0 0 {WIDTH} {HEIGHT}" font-family="Helvetica, Arial, sans-serif">\n'
        f'{elements}\n</svg>\n')


def draw(document):
    # An opaque background keeps the chart readable on a dark page.
    yield rectangle(0, 0, WIDTH, HEIGHT, 'white')
    for number, (title, heading, panels) in enumerate(SECTIONS):
        yield f'<g transform="translate(0 {number * SECTION_HEIGHT})">'
        yield text(MARGIN, BARS_TOP - 14 - LINE_HEIGHT, title, size=18, weight='bold')
        yield from draw_section(document, cells(document, heading)[0], panels)
        yield '</g>'
    crash_times = values(document, f'host crash{TIME}')
    for number, template in enumerate(CAPTION, 1 - len(CAPTION)):
        line = template.format(*crash_times)
        yield text(MARGIN, HEIGHT - MARGIN + number * LINE_HEIGHT, line, size=13, color=MUTED)


def draw_section(document, names, panels):
    for row, name in enumerate(names):
        yield bar_label(MARGIN, row, name)
    for column, panel in enumerate(panels):
        same_scale = [other for other in panels if other.form == panel.form]
        longest = max(max(values(document, other.rows)) for other in same_scale)
        left = PANELS_LEFT + column * PANEL_WIDTH
        yield text(left, BARS_TOP - 14 - LINE_HEIGHT, panel.title, weight='bold')
        yield text(left, BARS_TOP - 14, panel.hint, size=13, color=MUTED)
        for row, (name, value) in enumerate(zip(names, values(document, panel.rows), strict=True)):
            is_swim = name.startswith('swim')
            width = round(MAX_BAR_WIDTH * value / longest) if longest else 0
            top = BARS_TOP + row * ROW_HEIGHT
            yield rectangle(left, top, max(width, 1), BAR_HEIGHT, BLUE if is_swim else GRAY)
            footnote = ' *' if is_swim and panel.needs_icmp else ''
            yield bar_label(left + width + 6, row, panel.form.format(value) + footnote)


def values(document, heading):
    """A cell starts with its value, which a range may follow."""
    columns = zip(*cells(document, heading))
    return [sum(float(cell.split()[0].replace(',', '')) for cell in column) for column in columns]


def cells(document, heading):
    """Returns the cells of each table row whose heading matches."""
    return [row.split(' | ') for row in re.findall(rf'^\| *{heading} \| (.*) \|$', document, re.M)]


def bar_label(x, row, content):
    baseline = BARS_TOP + row * ROW_HEIGHT + BAR_HEIGHT - 4
    return text(x, baseline, content, weight='bold' if row == 0 else 'normal')


def text(x, y, content, size=14, weight='normal', color=BLACK):
    return (f'<text x="{x}" y="{y}" font-size="{size}" font-weight="{weight}" fill="{color}">'
            f'{content}</text>')


def rectangle(x, y, width, height, color):
    return f'<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="{color}"/>'


if __name__ == '__main__':
    main()
