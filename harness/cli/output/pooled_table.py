"""Prints the pooled table, in as many parts as the width of the output requires."""

import textwrap
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from harness.cli.output import screen
from harness.printing import Styled, echo, escape_unprintable
from harness.report.pooled.layout import Section, lay_out
from harness.report.pooled.table import Table

GAP: Final = "  "
MAX_NAME_WIDTH: Final = 26  # a longer name gets its own line, if the figures need the room
MAX_HEADING_LINES: Final = 3


def print_pooled_table(table: Table) -> None:
    layout = lay_out(table, with_details=screen.is_verbose())
    for section in layout.sections:
        _print_section(section)
    echo()
    for note in (*layout.legend, *layout.conditions):
        screen.echo_table_note(note)


def _print_section(section: Section) -> None:
    lines = [line for block in section.blocks for line in block.lines]
    widths = [
        _column_width(heading, [line.cells[at].text for line in lines])
        for at, heading in enumerate(section.headings)
    ]
    needed = sum(len(GAP) + each for each in widths)
    longest_name = max(len(GAP + escape_unprintable(line.name)) for line in lines)
    width = _output_width(longest_name + needed)
    name_width = min(longest_name, max(width - needed, min(MAX_NAME_WIDTH, width // 3)))
    parts = [*_parts(widths, width - name_width)]
    echo()
    echo(Styled(section.title, bold=True))
    for part in parts:
        own = [name_width, *widths[part]]
        if part.start:
            echo()
        headings = map(_wrap, section.headings[part], widths[part], strict=True)
        for words in zip_longest(*headings, fillvalue=""):
            echo(_join(["", *words], own))
        for block in section.blocks:
            for title in textwrap.wrap(escape_unprintable(block.title), width):
                echo(Styled(title, bold=True))
            for line in block.lines:
                name = GAP + escape_unprintable(line.name)
                if len(name) > name_width:
                    echo(name)
                    name = ""
                echo(_join([name, *(cell.text for cell in line.cells[part])], own))
            for note in block.notes if part is parts[0] else ():
                screen.echo_table_note(note, indent=GAP)


def _output_width(needed: int) -> int:
    """Return the width to fill. A log has longer lines if that avoids splitting a section."""
    if screen.is_terminal():
        return screen.terminal_size().columns
    return screen.MAX_WIDTH if needed <= screen.MAX_WIDTH else screen.PIPED_WIDTH


def _wrap(heading: str, width: int) -> list[str]:
    return textwrap.wrap(heading, width, break_long_words=False, break_on_hyphens=False)


def _column_width(heading: str, cells: Sequence[str]) -> int:
    width = max(map(len, [*heading.split(), *cells]))
    while len(_wrap(heading, width)) > MAX_HEADING_LINES:
        width += 1
    return width


def _parts(widths: Sequence[int], room: int) -> Iterator[slice]:
    """Divide the columns into consecutive groups that each fit into `room`."""
    start = used = 0
    for at, width in enumerate(widths):
        if used and used + len(GAP) + width > room:
            yield slice(start, at)
            start, used = at, 0
        used += len(GAP) + width
    yield slice(start, len(widths))


def _join(cells: Sequence[str], widths: Sequence[int]) -> str:
    return GAP.join(map(str.ljust, cells, widths, strict=True)).rstrip()
