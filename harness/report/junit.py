"""JUnit XML: a suite for each run or file, a test case for each judged claim.

There is no standard. What is written meets the schemas of Ant and of Jenkins, which readers follow.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree as ET

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.witness import witnesses
from harness.errors import HistoryError, UsageError
from harness.history.record import Results
from harness.printing import as_shown
from harness.report.scope import lines
from harness.results import write_whole

NOBODY = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, kw_only=True)
class Suite:
    """A run, or a file that was checked. `name`: the same each time that it is repeated, so that CI
    can compare; what differs is in `properties`. `began`, `seconds`: when, and how long it took; of
    a run, which is a test case, too. `forgiven`: claims whose failure does not count.
    `allow_unknown`: nor do unknown verdicts."""

    name: str
    results: Results
    properties: Mapping[str, str] = field(default_factory=dict)
    began: datetime = NOBODY
    seconds: float | None = None
    forgiven: Container[str] = ()
    allow_unknown: bool = False


def write_junit(path: Path, suites: Sequence[Suite]) -> None:
    """Write all suites so far by `write_whole`. Raises `UsageError` when that fails.

    An invalid claim is a failure with the witness in words, an unknown one an error, and one that
    does not count is skipped. With `--expect invalid` the verdict as a whole is the only claim.
    """
    root = ET.Element("testsuites")
    names: dict[str, int] = {}
    for id, suite in enumerate(suites):
        names[suite.name] = count = names.get(suite.name, 0) + 1
        name = as_shown(suite.name if count == 1 else f"{suite.name} ({count})")
        root.append(_suite(suite, name, str(id)))
    try:
        write_whole(path, ET.tostring(root, encoding="utf-8", xml_declaration=True))
    except HistoryError as e:
        raise UsageError(f"--junit: {e}") from e


def _suite(suite: Suite, name: str, id: str) -> ET.Element:
    results = suite.results
    if results.expect == "invalid":
        expected = Verdict(
            valid=UNKNOWN if results.valid == UNKNOWN else results.exit_code == 0,
            why=f"expected to be invalid: {results.headline or results.why}",
        )
        claims = {"expected-invalid": expected}
    else:
        claims = {n: v for n, v in results.claims.items() if v.judged}
    made = ET.Element(
        "testsuite", name=name, id=id, package="harness", hostname="localhost",
        timestamp=suite.began.strftime("%Y-%m-%dT%H:%M:%S"), time=f"{suite.seconds or 0:.3f}",
    )  # fmt: skip
    properties = ET.SubElement(made, "properties")
    for key, value in suite.properties.items():
        ET.SubElement(properties, "property", name=key, value=as_shown(value))
    if suite.seconds is not None and "run" not in claims:
        ET.SubElement(made, "testcase", classname=name, name="run", time=f"{suite.seconds:.3f}")
    counts = {"failure": 0, "error": 0, "skipped": 0}
    output = [
        f"tested: {line}" for line in (lines(results.tested, results) if results.tested else ())
    ]
    output += [f"warning: {warning}" for warning in results.warnings]
    for claim, verdict in claims.items():
        case = ET.SubElement(made, "testcase", classname=name, name=claim, time="0.000")
        kind = _kind(suite, claim, verdict)
        if kind is None:
            output.append(f"{claim}: {verdict.why}")
            continue
        counts[kind] += 1
        told = ET.SubElement(case, kind, message=as_shown(verdict.headline or verdict.why))
        told.text = _text(_words(verdict))
        if kind != "skipped":
            told.set("type", "invalid" if kind == "failure" else "unknown")
    ET.SubElement(made, "system-out").text = _text(output)
    ET.SubElement(made, "system-err")
    made.set("tests", str(len(made.findall("testcase"))))
    for kind, attribute in (("failure", "failures"), ("error", "errors"), ("skipped", "skipped")):
        made.set(attribute, str(counts[kind]))
    return made


def _kind(suite: Suite, claim: str, verdict: Verdict) -> str | None:
    """Return the element that tells of a claim that does not hold; None if it does."""
    if verdict.valid is True:
        return None
    if verdict.valid is False:
        return "skipped" if claim in suite.forgiven else "failure"
    return "skipped" if suite.allow_unknown else "error"


def _words(verdict: Verdict) -> Iterator[str]:
    yield verdict.why
    for witness in witnesses(verdict.evidence):
        if witness.sentence:
            yield from ("", witness.sentence, *witness.words)


def _text(lines: Iterable[str]) -> str:
    """Return lines in which each character is visible, and allowed in XML."""
    return "\n".join(map(as_shown, lines))
