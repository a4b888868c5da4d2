"""Adds an application's result, checks, accounts and lost writes to the report of its run."""

from pathlib import Path
from typing import Final

from markupsafe import Markup
from msgspec.structs import replace

from harness.history.results import Results, Verdict
from harness.plugins.applications.report.account import accounts, lost_writes
from harness.plugins.applications.report.guide import read_section
from harness.report.data import ClaimRow, Document, OwnSections, claim_row
from harness.report.template import render_fragment
from harness.violations.checks import is_also_of_library

_WORST_FIRST: Final = ("failed", "unknown", "possible", "measured", "stopped", "passed")


def complete(report: Document, results: Results, /) -> Document:
    """Add the application's result, accounts and checks, and the manual sections they cite."""
    own = {
        name: _row(name, check)
        for name, check in results.gated_claims.items()
        if check.of_application or (is_also_of_library(name) and results.application is not None)
    }
    rows = sorted(own.values(), key=lambda row: _WORST_FIRST.index(row.result))
    guides = filter(None, (read_section(row.guide) for row in rows))
    return replace(
        report,
        claims=[own.get(row.name, row) for row in report.claims],
        terms=lost_writes(results),
        application=results.application,
        application_checks=rows,
        guides={section.reference: section for section in guides},
        accounts=accounts(results),
    )


def _row(name: str, check: Verdict) -> ClaimRow:
    # A check of the client library counts for its result, even if the verdict excuses the check.
    status = replace(check, judged=True).status(name)
    return replace(claim_row(name, check, omitted=("possible", "guide")), result=status)


def sections(report: Document, /) -> OwnSections:
    """Render the sections for which the report has data."""
    titles = {"account": "Account"} if report.accounts else {}
    if report.application:
        titles["application"] = report.application.subject.capitalize()
    return OwnSections(
        titles=titles,
        head=_render("lost_writes", report) if report.terms else Markup(),
        body=Markup().join(_render(anchor, report) for anchor in titles),
    )


def _render(name: str, report: Document) -> Markup:
    return Markup(render_fragment(Path(__file__).with_name(f"{name}.html.j2"), shown=report))
