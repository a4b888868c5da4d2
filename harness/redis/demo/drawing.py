"""Draws panels of the demo as SVG: a column for each client, with time running down.

The vertical axis is the order of events, not a clock, so the same replies always give the same
drawing. Panels that stand side by side have their faults at the same height.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import Final

from markupsafe import Markup

from harness.redis.demo.outcome import Panel
from harness.redis.demo.transcript import STALE, Command, Notice
from harness.report.drawings import text_metrics
from harness.report.template import render_fragment

TEMPLATE: Final = Path(__file__).with_name("drawing.svg.j2")
# All sizes are in px. Two panels and their margins fill the 830 px width of a GitHub README.
WIDTH, MARGIN, PADDING = 400, 10, 12
COLUMN_WIDTH, COLUMN_GAP = 184, 8
HEADER_HEIGHT, LINE_HEIGHT, REMARK_HEIGHT, BLOCKED_LABEL_HEIGHT, BOX_GAP, NOTICE_HEIGHT = (
    66,
    26,
    15,
    60,
    4,
    32,
)
BOX_TEXT_WIDTH = COLUMN_WIDTH - 16  # the width available for text in a command's box
MONOSPACE_CHAR_WIDTH = 7.55  # commands are drawn in a monospace font
BOLD_WIDTH_FACTOR = 1.12  # The width of bold text, relative to regular text.
CONCLUSION_SIZE, CONCLUSION_LINE = 13.5, 19


@dataclass
class CommandBox:
    """The box that represents a command, from when it was sent until its reply.

    Attributes:
        kind: The CSS classes of the box.
    """

    command: Command
    x: int
    top: int
    kind: str
    bottom: int = 0

    @property
    def before_reply(self) -> str:
        """The text before the reply on its line.

        A blocked command has its reply on a separate line.
        """
        return "→ " if self.command.blocked else f"{self.command.text} → "

    @property
    def reply(self) -> str:
        reply, max_width = (
            self.command.reply,
            int(BOX_TEXT_WIDTH / MONOSPACE_CHAR_WIDTH) - len(self.before_reply),
        )
        return reply if len(reply) <= max_width else f"{reply[: max_width - 1]}…"

    @property
    def remark_fits(self) -> bool:
        """Whether the reply's annotation, such as `stale`, fits on the line of the reply."""
        remark = text_metrics.width(self.command.remark) * (
            BOLD_WIDTH_FACTOR if "wrong" in self.kind else 1
        )
        return (
            not remark
            or len(f"{self.before_reply}{self.reply} ") * MONOSPACE_CHAR_WIDTH + remark
            <= BOX_TEXT_WIDTH
        )

    @property
    def reply_height(self) -> int:
        return LINE_HEIGHT if self.remark_fits else LINE_HEIGHT + REMARK_HEIGHT


@dataclass
class Layout:
    """A panel of the demo with the positions of its command boxes and fault notices.

    Attributes:
        notices: Each notice of a fault or recovery, with its y coordinate.
        sections: The natural heights of the sequences of commands before, between and after the
            notices, before they are stretched to line up with another panel.
    """

    panel: Panel
    boxes: list[CommandBox] = field(default_factory=list)
    notices: list[tuple[int, Notice]] = field(default_factory=list)
    sections: list[int] = field(default_factory=list)
    bottom: int = HEADER_HEIGHT

    def end_section(self, start: int, end: int, heights: Sequence[int]) -> int:
        """Record the height of the commands between two fault notices; return where they end.

        They are stretched to their entry in `heights`, so that adjacent panels line up.
        """
        at = len(self.sections)
        self.sections.append(end - start)
        return max(end, start + (heights[at] if at < len(heights) else 0))

    @property
    def conclusion(self) -> list[str]:
        """The panel's conclusion, wrapped into lines that fit the panel."""
        max_width = (
            (WIDTH - 2 * PADDING) * text_metrics.FONT_SIZE_PX / CONCLUSION_SIZE / BOLD_WIDTH_FACTOR
        )
        lines: list[str] = []
        for word in self.panel.conclusion.split():
            if lines and text_metrics.width(f"{lines[-1]} {word}") <= max_width:
                lines[-1] += f" {word}"
            else:
                lines.append(text_metrics.shortened(word, max_width))
        return lines


def side_by_side(panels: Sequence[Panel]) -> list[Markup]:
    """Return an SVG element for each panel, for a page that includes `style()`."""
    layouts, height = _align_layouts(panels)
    return [_render_svg([each], WIDTH, height) for each in layouts]


def standalone_svg(panels: Sequence[Panel]) -> str:
    """Return the panels as one SVG file, with its own colours and background."""
    layouts, height = _align_layouts(panels)
    width = MARGIN + len(panels) * (WIDTH + MARGIN)
    return f"{_render_svg(layouts, width, height, alone=True)}\n"


def style() -> Markup:
    """Return the CSS of the drawings."""
    return Markup(Path(__file__).with_name("drawing.css").read_text(encoding="utf-8"))


def _render_svg(
    layouts: Sequence[Layout], width: int, height: int, *, alone: bool = False
) -> Markup:
    svg = render_fragment(
        TEMPLATE,
        layouts=layouts,
        width=width,
        height=height,
        alone=alone,
        style=style() if alone else "",
        text_width=text_metrics.width,
        WIDTH=WIDTH,
        MARGIN=MARGIN if alone else 0,
        PADDING=PADDING,
        COLUMN=COLUMN_WIDTH,
        BETWEEN=COLUMN_GAP,
        CONCLUSION_LINE=CONCLUSION_LINE,
    )
    return Markup(svg)


def _align_layouts(panels: Sequence[Panel]) -> tuple[list[Layout], int]:
    """Lay out panels with their faults at equal heights; return the layouts and their height."""
    natural = [_lay_out_panel(panel, []).sections for panel in panels]
    heights = [max(each) for each in zip_longest(*natural, fillvalue=0)]
    layouts = [_lay_out_panel(panel, heights) for panel in panels]
    ends = [each.bottom + len(each.conclusion) * CONCLUSION_LINE for each in layouts]
    return layouts, max(ends) + 24


def _lay_out_panel(panel: Panel, heights: Sequence[int]) -> Layout:
    """Position the commands and the fault notices of a panel, one below the other.

    Args:
        heights: The minimum height of each sequence of commands between notices.
    """
    layout, clients = Layout(panel), [*panel.view.clients]
    in_flight: dict[int, CommandBox] = {}
    y = start = HEADER_HEIGHT
    # The y coordinate of the item just drawn, if that item was the reply to a blocked command.
    row: int | None = None
    for step, ends in panel.outcome.transcript.steps(clients):
        if isinstance(step, Notice):
            y = layout.end_section(start, _y_below_labels(y, in_flight), heights)
            layout.notices.append((y, step))
            y = start = y + NOTICE_HEIGHT
            row = None
        elif ends:
            # Clients that are disconnected together notice it in any order: use one row for both.
            row = _y_below_labels(y, in_flight) if row is None else row
            box = in_flight.pop(step.sent)
            box.bottom = row + box.reply_height
            y = max(y, box.bottom + BOX_GAP)
        else:
            x = PADDING + clients.index(step.client) * (COLUMN_WIDTH + COLUMN_GAP)
            box = CommandBox(step, x, y, _css_classes(panel, step))
            box.bottom = y + (LINE_HEIGHT if step.blocked else box.reply_height)
            layout.boxes.append(box)
            if step.blocked:
                in_flight[step.sent] = box
            y, row = box.bottom + BOX_GAP, None
    if in_flight:  # the script ended while these commands were still blocked
        y = _y_below_labels(y, in_flight) + LINE_HEIGHT + BOX_GAP
    layout.bottom = layout.end_section(start, y, heights)
    for box in in_flight.values():
        box.bottom = layout.bottom - BOX_GAP
    return layout


def _y_below_labels(y: int, in_flight: Mapping[int, CommandBox]) -> int:
    """Return the first position from `y` down that is below the labels of blocked commands."""
    return max([y, *(box.top + BLOCKED_LABEL_HEIGHT for box in in_flight.values())])


def _css_classes(panel: Panel, command: Command) -> str:
    kinds = {
        "write" if command.client == "A" else "read": True,
        "blocked": command.blocked,
        "stale": command.remark == STALE,
        "wrong": panel.contradicts(command),
    }
    return " ".join(kind for kind, applies in kinds.items() if applies)
