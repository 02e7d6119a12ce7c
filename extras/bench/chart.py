#!/usr/bin/env python3
"""Draws docs/comparison.svg from the first table in docs/comparison.md, which `peers.py` prints."""
import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / 'docs'
# The fault as the table names it, the title, how to read the bars, and whether swim needs ICMP.
PANELS = [
    ('killed process', 'Killed process detected', 'shorter is better', True),
    ('dead host', 'Dead host detected', 'shorter is better', False),
    ('paused process', 'Paused process tolerated', 'swim waits longer on purpose', True),
]
CAPTION = [
    'Time until all others report the member dead. Medians for eight members, default settings.',
    '* Needs ICMP errors, which swim-tokio reads on Linux. Without them, the time is that of a '
    'dead host.',
]
# In pixels.
WIDTH, HEIGHT, MARGIN = 800, 256, 16
PANELS_LEFT, PANEL_WIDTH, MAX_BAR_WIDTH = 136, 216, 150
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
    for row, name in enumerate(cells(document, '')):
        yield bar_label(MARGIN, row, name)
    times = {fault: medians(document, fault) for fault, *_ in PANELS}
    scale = MAX_BAR_WIDTH / max(map(max, times.values()))
    for column, (fault, title, hint, needs_icmp) in enumerate(PANELS):
        left = PANELS_LEFT + column * PANEL_WIDTH
        yield text(left, BARS_TOP - 14 - LINE_HEIGHT, title, weight='bold')
        yield text(left, BARS_TOP - 14, hint, size=13, color=MUTED)
        for row, seconds in enumerate(times[fault]):
            is_swim = row == 0
            width = round(seconds * scale)
            top = BARS_TOP + row * ROW_HEIGHT
            yield rectangle(left, top, width, BAR_HEIGHT, BLUE if is_swim else GRAY)
            footnote = ' *' if is_swim and needs_icmp else ''
            yield bar_label(left + width + 6, row, f'{seconds:.1f} s{footnote}')
    for number, line in enumerate(CAPTION, 1 - len(CAPTION)):
        yield text(MARGIN, HEIGHT - MARGIN + number * LINE_HEIGHT, line, size=13, color=MUTED)


def medians(document, fault):
    """A cell starts with its median, which a range may follow."""
    row = cells(document, f'{fault}: all others know after, s')
    return [float(cell.split()[0]) for cell in row]


def cells(document, heading):
    """Returns the cells of the first table row with this heading."""
    return re.search(rf'^\| *{heading} \| (.*) \|$', document, re.M)[1].split(' | ')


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
