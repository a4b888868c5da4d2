"""Prints the runs of the demo, in lines of at most 80 columns apart from paths."""

import itertools
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from harness.printing import COLOUR, Styled, display_path, echo
from harness.redis.demo.outcome import DemoOutcome, panels_of
from harness.redis.demo.transcript import Notice

COLUMNS: Final = 80


def print_run(outcome: DemoOutcome) -> None:
    """Print the commands and replies of a run, with its faults."""
    echo(Styled(f"{outcome.server}: {outcome.side.heading}", bold=True))
    clients = [name for view in outcome.side.views for name in view.clients]
    for step, ends in outcome.transcript.steps(clients):
        if isinstance(step, Notice):
            echo("  ", Styled(f"{step.title}: {step.text}", "yellow" if step.is_fault else None))
            continue
        sent = f"    client {step.client} at {step.node}  {step.text:14} "
        if step.blocked and not ends:
            echo(sent, "   blocked", f"  ({step.waiting})" if step.waiting else "")
        else:
            remark = f"  ({step.remark})" if step.remark else ""
            reply = textwrap.shorten(step.reply, COLUMNS - len(f"{sent}-> {remark}"))
            echo(sent, "-> ", Styled(reply, bold=True), remark)
    if outcome.results is None:
        echo("  This run did not complete.")
    else:
        echo(f"report  {display_path(outcome.run.report)}")
    echo()


def print_summary(outcomes: Sequence[DemoOutcome], page: Path) -> None:
    """Print the verdict and the conclusion of each panel, and the path of the page."""
    by_heading = itertools.groupby(panels_of(outcomes), lambda each: each.outcome.side.heading)
    for heading, panels in by_heading:
        echo(Styled(heading.capitalize(), bold=True))
        for panel in panels:
            title, verdict = f"  {panel.title:18}", f"{panel.verdict:18}"
            indent = len(title) + len(verdict)
            first, *rest = textwrap.wrap(
                panel.conclusion, COLUMNS - indent, break_on_hyphens=False, break_long_words=False
            )
            echo(title, Styled(verdict, COLOUR[panel.word], bold=True), first)
            for line in rest:
                echo(" " * indent, line)
    for outcome in outcomes:
        for number, line in enumerate(textwrap.wrap(outcome.stand_in, COLUMNS - 8)):
            echo(f"{'' if number else 'note':8}{line}")
    echo(f"page    {display_path(page)}")
