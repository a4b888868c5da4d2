"""Many runs on one page: verdicts by test, latencies, availability, what was lost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.parse import quote

from harness.report.template import TEMPLATES, rendered
from harness.results import write_whole
from harness.results.listing import Entry

FIGURES = (
    ("ops/s", "ops_per_s", "{:.0f}"),
    ("p99 ms", "p99_ms", "{:.1f}"),
    ("available", "available", "{:.1%}"),
    ("lost", "lost", "{}"),
)
VERDICTS = ("error", "invalid", "unknown", "running", "valid")  # the worst first
NO_VERDICT = {"running": "without a verdict", "error": "did not run"}


class Group(NamedTuple):
    """Runs that failed in the same way. `what`: target, workload and the claims that failed, or
    that were not decided."""

    what: str
    runs: Sequence[Entry]


class Test(NamedTuple):
    """The runs of one test, whose seeds differ. Medians are None where nothing was measured."""

    name: str
    target: str
    workload: str
    nemesis: str
    verdicts: dict[str, int]
    runs: Sequence[Entry]
    ops_per_s: float | None
    p99_ms: float | None
    available: float | None
    lost: int | None

    @property
    def faults(self) -> str:
        """The nemesis, by what it did."""
        return next((run.faults for run in self.runs if run.faults), self.nemesis)

    @property
    def verdict(self) -> str:
        """The worst one."""
        return next(v for v in VERDICTS if self.verdicts.get(v))


def tests(found: Sequence[Entry]) -> list[Test]:
    """Return the tests of some runs, by name."""
    by_name: dict[tuple[str, str, str], list[Entry]] = {}
    for each in found:
        by_name.setdefault((each.target, each.workload, each.nemesis), []).append(each)
    return [
        Test(
            runs[0].test, *key, dict(Counter(run.verdict for run in runs)), runs,
            _median([run.ops_per_s for run in runs]), _median([run.p99_ms for run in runs]),
            _median([run.available for run in runs]),
            max((run.lost for run in runs if run.lost is not None), default=None),
        )
        for key, runs in sorted(by_name.items())
    ]  # fmt: skip


def failure(run: Entry) -> str:
    """Return what runs have in common that fail alike; "" for a valid one."""
    if run.verdict == "valid":
        return ""
    claims = ", ".join(run.failed or run.undecided)
    how = claims if run.failed else f"{run.verdict} {claims}".strip()
    return f"{run.target} {run.workload}: {how}"


def grouped(found: Sequence[Entry]) -> list[Group]:
    """Return the failures by kind, the most frequent first."""
    groups: dict[str, list[Entry]] = {}
    for each in found:
        if what := failure(each):
            groups.setdefault(what, []).append(each)
    made = [Group(what, runs) for what, runs in groups.items()]
    worst = {id(g): VERDICTS.index(g.runs[0].verdict) for g in made}
    return sorted(made, key=lambda group: (worst[id(group)], -len(group.runs), group.what))


class Row(NamedTuple):
    """A row of a grid. `cells`: the runs of each target, by seed."""

    workload: str
    faults: str
    cells: list[list[Entry]]


class Grid(NamedTuple):
    """Runs by workload and faults, and by target. `verdicts`: those that occur, the worst first."""

    targets: list[str]
    rows: list[Row]
    verdicts: list[str]


def grid(found: Sequence[Entry]) -> Grid:
    """Return runs as a grid."""
    targets = sorted({run.target for run in found})
    by_name: dict[tuple[str, str], list[Entry]] = {}
    for run in sorted(found, key=lambda run: (run.seed, run.started)):
        by_name.setdefault((run.workload, run.nemesis), []).append(run)
    rows = [
        Row(
            workload,
            next((run.faults for run in runs if run.faults), nemesis),
            [[run for run in runs if run.target == target] for target in targets],
        )
        for (workload, nemesis), runs in sorted(by_name.items())
    ]
    return Grid(targets, rows, [v for v in VERDICTS if any(run.verdict == v for run in found)])


def counted(found: Sequence[Entry]) -> str:
    """Return how many runs have each verdict, in words."""
    counts: Counter[str] = Counter(run.verdict for run in found)
    return ", ".join(f"{counts[v]} {NO_VERDICT.get(v, v)}" for v in VERDICTS if counts[v])


def differences(old: Test, new: Test) -> tuple[list[str], bool]:
    """Return what differs, in words, and whether it is worse: a smaller share of the runs is valid,
    a larger one is invalid or has no verdict, or another claim fails."""
    before, now = (
        {verdict: t.verdicts.get(verdict, 0) / len(t.runs) for verdict in VERDICTS}
        for t in (old, new)
    )
    more = [v for v in VERDICTS if v != "valid" and now[v] > before[v]]
    changed = []
    if before != now:
        valid = [f"{t.verdicts.get('valid', 0)} of {len(t.runs)}" for t in (old, new)]
        changed.append(f"valid {valid[0]} -> {valid[1]}")
        changed += [f"{new.verdicts[v]} {NO_VERDICT.get(v, v)}" for v in more]
    failed = [{claim for run in test.runs for claim in run.failed} for test in (old, new)]
    # Of a claim that no run decides, nothing is known.
    open_now = {claim for run in new.runs for claim in run.undecided}
    decided = any(run.verdict in ("valid", "invalid") for run in new.runs)
    changed += [f"{claim} now fails" for claim in sorted(failed[1] - failed[0])]
    held = failed[0] - failed[1] - open_now if decided else set()
    changed += [f"{claim} now passes" for claim in sorted(held)]
    for label, figure, form in FIGURES:
        one, other = getattr(old, figure), getattr(new, figure)
        if one is not None and other is not None and form.format(one) != form.format(other):
            changed.append(f"{label} {form.format(one)} -> {form.format(other)}")
    improved = now["valid"] > before["valid"]
    worse = now["valid"] < before["valid"] or now["invalid"] > before["invalid"]
    return changed, worse or bool(more and not improved) or bool(failed[1] - failed[0])


def table(found: Sequence[Entry]) -> list[str]:
    """Return a table of tests as lines of text."""
    rows = [("test", "valid", "ops/s", "p99 ms", "available", "writes lost")]
    for test in tests(found):
        rows.append(
            (
                test.name,
                f"{test.verdicts.get('valid', 0)} of {len(test.runs)}",
                _text(test.ops_per_s, "{:.0f}"),
                _text(test.p99_ms, "{:.0f}"),
                _text(test.available, "{:.0%}"),
                _text(test.lost, "{}"),
            )
        )
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def write_overview(path: Path, found: Sequence[Entry], *, title: str) -> None:
    """Write a page of runs, next to their folders. Raises `HistoryError`."""
    page = rendered(
        TEMPLATES / "overview.html.j2",
        title=title, worst=_worst(found), tests=tests(found), groups=grouped(found), text=_text,
        shown=grid(found), counted=counted(found), figures=FIGURES, address=_address,
    )  # fmt: skip
    write_whole(path, page)


def _address(run: Entry) -> str:
    """Return where the report of a run is, seen from the page; "" without one."""
    has = run.path and run.verdict != "running"
    return f"{quote(run.path)}/report.html" if has else ""


def _worst(found: Sequence[Entry]) -> str:
    """Return the worst verdict of some runs."""
    return next(verdict for verdict in VERDICTS if any(run.verdict == verdict for run in found))


def _median(values: Sequence[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _text(value: float | None, form: str) -> str:
    return "" if value is None else form.format(value)
