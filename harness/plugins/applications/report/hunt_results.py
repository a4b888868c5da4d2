"""Counts the results of an application over the runs of a hunt."""

from pathlib import Path

from markupsafe import Markup

from harness.campaigns.hunt.campaign import Fact, HuntExtension
from harness.campaigns.outcome import RunSummary
from harness.report.template import render_fragment
from harness.wording.sentences import format_count


class ApplicationHunt(HuntExtension):
    """Fills `HuntState.applications`, and shows it on the hunt's page."""

    def record(self, outcome: RunSummary) -> None:
        if label := outcome.application:
            self.state.applications[label] = self.state.applications.get(label, 0) + 1

    def facts(self) -> list[Fact]:
        if not self.state.applications:
            return []
        html = render_fragment(
            Path(__file__).with_name("hunt_results.html.j2"),
            state=self.state,
            spec=self.state.asked.spec,
            counted=format_count,
        )
        return [Fact("Application", Markup(html))]
