"""Writes JUnit XML: a suite per run or file, and a test case per check in the verdict.

JUnit XML has no standard. The output conforms to the schemas of Ant and Jenkins, which other tools
follow.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING
from xml.etree import ElementTree as ET

from harness.checkers.verdict import Verdict
from harness.checkers.witness import witnesses
from harness.errors import HistoryError, UsageError
from harness.history.results import Results, database_checks, result_name
from harness.printing import escape_unprintable
from harness.report.scope import lines
from harness.results import write_whole
from harness.verdicts import FAILED, PASSED
from harness.wording.conclusion import why_failure_is_allowed

if TYPE_CHECKING:
    from harness.report.run_summary import Summary

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, kw_only=True)
class Suite:
    """The input for one JUnit test suite: a run, or a history file that was checked.

    Attributes:
        name: The suite's name. It is the same for each repetition of a run, so that CI can compare
            repetitions.
        properties: The details that differ between repetitions.
        began: The start time.
        seconds: The duration of a run. If it is set, the run itself is also a test case.
        forgiven: Checks that are allowed to fail. Their failures are reported as skipped.
        allow_unknown: Whether unknown verdicts are reported as skipped.
        summary: The summary of a run, which begins the suite's output.
    """

    name: str
    results: Results
    properties: Mapping[str, str] = field(default_factory=dict)
    began: datetime = EPOCH
    seconds: float | None = None
    forgiven: Container[str] = ()
    allow_unknown: bool = False
    summary: Summary | None = None


def write_junit(path: Path, suites: Sequence[Suite]) -> None:
    """Write the suites atomically. Raises `UsageError` on failure.

    An invalid check is a failure with its counterexample as text, an unknown check is an error, and
    an allowed failure is skipped. With `--expect invalid`, the overall verdict replaces the
    database's checks. A check is also skipped if it was not tested, or if it neither passes nor
    decides the exit code.
    """
    root = ET.Element("testsuites")
    names: dict[str, int] = {}
    for id, suite in enumerate(suites):
        names[suite.name] = count = names.get(suite.name, 0) + 1
        name = escape_unprintable(suite.name if count == 1 else f"{suite.name} ({count})")
        root.append(_suite_element(suite, name, str(id)))
    try:
        write_whole(path, ET.tostring(root, encoding="utf-8", xml_declaration=True).decode())
    except HistoryError as e:
        raise UsageError(f"--junit: {e}") from e


def _suite_element(suite: Suite, name: str, id: str) -> ET.Element:
    results = suite.results
    codes = results.exit_codes(suite.forgiven, allow_unknown=suite.allow_unknown)
    claims = {n: v for n, v in results.claims.items() if v.judged and results.expect != "invalid"}
    claims |= results.deciding_checks
    database = database_checks(results.claims)
    claims |= {n: v for n, v in results.claims.items() if n not in claims and n not in database}
    if suite.summary is not None and (leading := suite.summary.check) in claims:
        claims = {leading: claims[leading]} | claims
    element = ET.Element(
        "testsuite",
        name=name,
        id=id,
        package="harness",
        hostname="localhost",
        timestamp=suite.began.strftime("%Y-%m-%dT%H:%M:%S"),
        time=f"{suite.seconds or 0:.3f}",
    )
    properties = ET.SubElement(element, "properties")
    for key, value in suite.properties.items():
        ET.SubElement(properties, "property", name=key, value=escape_unprintable(value))
    if suite.seconds is not None and "run" not in claims:
        ET.SubElement(element, "testcase", classname=name, name="run", time=f"{suite.seconds:.3f}")
    counts = {"failure": 0, "error": 0, "skipped": 0}
    output = [] if suite.summary is None else _summary_lines(suite.summary)
    output += [
        f"tested: {line}" for line in (lines(results.tested, results) if results.tested else ())
    ]
    output += [f"simulation: {results.simulation}"] if results.simulation else []
    output += [f"warning: {warning}" for warning in results.warnings]
    for claim, verdict in claims.items():
        case = ET.SubElement(element, "testcase", classname=name, name=claim, time="0.000")
        kind = _problem_tag(verdict, codes.get(claim, PASSED))
        if kind is None:
            output.append(f"{claim}: {verdict.why}")
            continue
        counts[kind] += 1
        problem = ET.SubElement(
            case, kind, message=escape_unprintable(_message(results, claim, verdict))
        )
        problem.text = _join_escaped(_failure_details(verdict))
        if kind != "skipped":
            problem.set("type", "invalid" if kind == "failure" else "unknown")
    ET.SubElement(element, "system-out").text = _join_escaped(output)
    ET.SubElement(element, "system-err")
    element.set("tests", str(len(element.findall("testcase"))))
    for kind, attribute in (("failure", "failures"), ("error", "errors"), ("skipped", "skipped")):
        element.set(attribute, str(counts[kind]))
    return element


def _summary_lines(summary: Summary) -> list[str]:
    step = summary.next
    return [
        f"{summary.outcome}: {summary.headline}",
        *(f"result: {each}" for each in summary.principal),
        *(f"limit: {each}" for each in summary.untested),
        *([] if step is None else [f"next: {step.text} {step.command}".rstrip()]),
    ]


def _problem_tag(verdict: Verdict, code: int) -> str | None:
    """Return the name of the XML element for a check; None if it was tested and passed."""
    if verdict.valid is True:
        return "skipped" if verdict.is_untested else None
    return {PASSED: "skipped", FAILED: "failure"}.get(code, "error")


def _message(results: Results, claim: str, verdict: Verdict) -> str:
    message = verdict.headline or verdict.why
    if claim in results.deciding_checks or verdict.is_untested:
        return message
    return f"{result_name(verdict.valid)} ({why_failure_is_allowed(results)}): {message}"


def _failure_details(verdict: Verdict) -> Iterator[str]:
    yield verdict.with_guide(verdict.why)
    for witness in witnesses(verdict.evidence):
        if witness.sentence:
            yield from ("", witness.sentence, *witness.words)


def _join_escaped(lines: Iterable[str]) -> str:
    """Join lines, escaping characters that are invisible or not allowed in XML."""
    return "\n".join(map(escape_unprintable, lines))
