"""The overview page of many runs: verdicts, latency, availability and data loss by test."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.parse import quote

from harness.history.schema.config_findings import Effect, Kind
from harness.judging.application_result import format_result_counts
from harness.report.comparison import Comparison, subject_names
from harness.report.run_labels import label_of, needs_reason, overrides_verdict, tone_of
from harness.report.template import TEMPLATES, rendered
from harness.report.variant_table import variant_tables
from harness.results import write_whole
from harness.results.listing import VERDICTS, Entry
from harness.verdicts import PASSED, UNDECIDED
from harness.wording.simulation import describe_modelled_figures

FIGURES = (
    ("ops/s", "ops_per_s", "{:.0f}"),
    ("p99 ms", "p99_ms", "{:.1f}"),
    ("available", "shown_available", "{:.1%}"),
    ("under faults", "fault_share", "{:.0%}"),
    ("lost", "lost", "{}"),
)
NO_VERDICT = {"running": "without a verdict", "error": "did not run"}


class FailureGroup(NamedTuple):
    """Runs that failed in the same way.

    Attributes:
        what: The target, workload and failed checks that the runs have in common; see
            `failure_signature`.
    """

    what: str
    runs: Sequence[Entry]

    @property
    def why(self) -> str:
        """The first run's explanation, marked as an example unless all runs share it."""
        first = self.runs[0].why
        return first if all(run.why == first for run in self.runs) else f"For example: {first}"


class Test(NamedTuple):
    """The runs that differ only in their seed, and their statistics.

    A statistic is None if no run measured it.

    Attributes:
        verdicts: The number of runs with each verdict.
        ops_per_s, p99_ms, available: The median over the runs.
        lost: The largest number of writes that any run lost.
    """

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
    def shown_available(self) -> float | None:
        """The name under which `FIGURES` reads the availability of a test or of a run."""
        return self.available

    @property
    def fault_share(self) -> float | None:
        """The median share of a run that faults filled."""
        return _median([run.fault_share for run in self.runs])

    @property
    def faults(self) -> str:
        """The faults that were actually injected, or else the name of the nemesis."""
        return next((run.faults for run in self.runs if run.faults), self.nemesis)

    @property
    def verdict(self) -> str:
        """The worst verdict of the runs."""
        return next(v for v in VERDICTS if self.verdicts.get(v))

    @property
    def passed(self) -> int:
        """The number of runs with exit code 0."""
        return sum(tone_of(run) == "valid" for run in self.runs)

    @property
    def application(self) -> str:
        """The number of runs with each result of the application, as text."""
        counts = Counter(run.application for run in self.runs if run.application)
        return ", ".join(f"{count} {result}" for result, count in sorted(counts.items()))


def tests(found: Sequence[Entry]) -> list[Test]:
    """Group runs into tests by target, workload, nemesis and variant, sorted in that order."""
    by_name: dict[tuple[str, str, str, str], list[Entry]] = {}
    for each in found:
        key = each.target, each.workload, each.nemesis, each.variant
        by_name.setdefault(key, []).append(each)
    return [summarize_test(runs) for _, runs in sorted(by_name.items())]


def summarize_test(runs: Sequence[Entry]) -> Test:
    """Return the test that consists of these runs, named after the first."""
    first = runs[0]
    return Test(
        name=first.test,
        target=first.target,
        workload=first.workload,
        nemesis=first.nemesis,
        verdicts=dict(Counter(run.verdict for run in runs)),
        runs=runs,
        ops_per_s=_median([run.ops_per_s for run in runs]),
        p99_ms=_median([run.p99_ms for run in runs]),
        available=_median([run.shown_available for run in runs]),
        lost=max((run.lost for run in runs if run.lost is not None), default=None),
    )


def failure_signature(run: Entry) -> str:
    """Return a run's target, workload and failed or undecided checks; "" if it passed."""
    if not needs_reason(run):
        return ""
    claims = ", ".join(run.failed or run.undecided)
    how = claims if run.failed else f"{run.verdict} {claims}".strip()
    parts = [] if run.verdict == "valid" else [how]
    if run.application_checks:
        parts.append(f"{run.subject} {run.application} ({', '.join(run.application_checks)})")
    if run.gate:
        checks = f" ({', '.join(run.gate_checks)})" if run.gate_checks else ""
        parts.append(f"gate {run.gate}{checks}")
    if run.passed:  # no check failed, as with --expect invalid
        parts.append(run.outcome)
    elif run.tone == "valid":  # otherwise a run that passed could head a group of failed runs
        parts.append("accepted")
    elif run.tone == "unknown" and run.verdict == "invalid":
        parts.append("the outcome is unknown")
    test = f"{run.target} {run.workload}" + (f" ({run.variant})" if run.variant else "")
    test += f" with --bug {run.bug}" if run.bug else ""
    return f"{test}: {'; '.join(parts) or f'{run.subject} {run.application}'}"


def group_failures(entries: Sequence[Entry]) -> list[FailureGroup]:
    """Group the failed runs by target, workload and failed checks.

    The group with the worst outcome comes first, then the most frequent.
    """
    groups: dict[str, list[Entry]] = {}
    for each in entries:
        if what := failure_signature(each):
            groups.setdefault(what, []).append(each)
    failures = [FailureGroup(what, runs) for what, runs in groups.items()]
    worst = {id(g): VERDICTS.index(tone_of(g.runs[0])) for g in failures}
    return sorted(failures, key=lambda group: (worst[id(group)], -len(group.runs), group.what))


class Row(NamedTuple):
    """A row of the overview's grid of runs: one workload with one nemesis.

    Attributes:
        cells: For each target, its runs sorted by seed.
    """

    workload: str
    faults: str
    cells: list[list[Entry]]


class Grid(NamedTuple):
    """Runs in a grid, with a row per workload and nemesis and a column per target.

    Attributes:
        verdicts: The verdicts that occur, the worst first.
        application_results: `failed` and `unknown`, if an application has that result.
        gate_results: The same for --gate.
        legend: For each colour that occurs, the worst first, the labels of its runs.
        has_accepted: Whether a run passed although it has a failed or unknown result.
    """

    targets: list[str]
    rows: list[Row]
    verdicts: list[str]
    application_results: Sequence[str] = ()
    gate_results: Sequence[str] = ()
    legend: Mapping[str, Sequence[str]] = {}
    has_accepted: bool = False


def grid(found: Sequence[Entry], first_targets: Sequence[str] = ()) -> Grid:
    """Arrange runs with a row per workload and nemesis, and a column per target or variant."""
    names = subject_names(found)
    targets = list(dict.fromkeys([*first_targets, *sorted(names.values())]))
    by_name: dict[tuple[str, str], list[Entry]] = {}
    for run in sorted(found, key=lambda run: (run.seed, run.started)):
        by_name.setdefault((run.workload, run.nemesis), []).append(run)
    rows = [
        Row(
            workload,
            next((run.faults for run in runs if run.faults), nemesis),
            [[run for run in runs if names[run.target, run.variant] == name] for name in targets],
        )
        for (workload, nemesis), runs in sorted(by_name.items())
    ]
    verdicts = [v for v in VERDICTS if any(run.verdict == v for run in found)]
    results = sorted({run.application for run in found} & {"failed", "unknown"})
    gates = sorted({run.gate for run in found} & {"failed", "unknown"})
    legend = {
        tone: labels
        for tone in VERDICTS
        if (labels := sorted({label_of(run) for run in found if tone_of(run) == tone}))
    }
    has_accepted = any(tone_of(run) == "valid" and needs_reason(run) for run in found)
    return Grid(targets, rows, verdicts, results, gates, legend, has_accepted)


def format_verdict_counts(entries: Sequence[Entry]) -> str:
    """Return the number of runs with each verdict, as text."""
    counts: Counter[str] = Counter(run.verdict for run in entries)
    verdicts = ", ".join(f"{counts[v]} {NO_VERDICT.get(v, v)}" for v in VERDICTS if counts[v])
    labels = Counter(f"{run.subject} {run.application}" for run in entries if run.application)
    labels.update(f"gate {run.gate}" for run in entries if run.gate)
    return verdicts + format_result_counts(labels)


def format_outcome_counts(entries: Sequence[Entry]) -> str:
    """Return `format_verdict_counts`, after the runs that passed and failed if those differ."""
    verdicts = format_verdict_counts(entries)
    if not any(map(overrides_verdict, entries)):
        return verdicts
    counts = Counter(map(tone_of, entries))
    words = NO_VERDICT | {"valid": "passed", "invalid": "failed"}
    outcomes = ", ".join(f"{counts[v]} {words.get(v, v)}" for v in VERDICTS if counts[v])
    return f"{outcomes} (verdicts: {verdicts})"


def differences(old: Test, new: Test) -> tuple[list[str], bool]:
    """Compare two results of a test. Return the differences, and whether they are a regression.

    It is a regression if the verdicts got worse, or if the results under the pass rule did.
    """
    changed, worse = _verdict_differences(old, new)
    rule_changes, worse_by_rule = _pass_rule_differences(old, new)
    # Most changes under the pass rule only repeat a change of the verdicts.
    if not changed or (worse_by_rule and not worse):
        changed += rule_changes
    if any(run.has_failed_gate for run in (*old.runs, *new.runs)):
        # A count of valid runs would include those whose gate failed.
        others = [each for each in changed if not each.startswith("valid ")]
        changed = [*dict.fromkeys((*rule_changes, *others))] or ["the gate still fails"]
    required = _never_tested(new) - _never_tested(old)
    untested = sorted({*required, *_no_longer_tested(old, new)})
    changed += [f"{check} is no longer tested" for check in untested]
    for label, figure, form in FIGURES:
        one, other = getattr(old, figure), getattr(new, figure)
        if one is not None and other is not None and form.format(one) != form.format(other):
            changed.append(f"{label} {form.format(one)} -> {form.format(other)}")
    return changed, worse or worse_by_rule or bool(required)


def _never_tested(test: Test) -> set[str]:
    """Return the checks that the options of a test name, and that none of its runs tested."""
    return set.intersection(*(set(run.untested_requirements) for run in test.runs))


def _no_longer_tested(old: Test, new: Test) -> list[str]:
    """Return the checks whose occasion arose in a run of `old`, and is known to be missing now."""
    before, now = ({name for run in t.runs for name in run.tested_checks} for t in (old, new))
    untested = {name for run in new.runs for name in run.untested_checks}
    return sorted((before & untested) - now)


def new_test_problems(test: Test) -> list[str]:
    """Return why a test without earlier results is a regression; nothing if it is not one."""
    if test.verdict != "valid":
        return [NO_VERDICT.get(test.verdict, test.verdict)]
    codes = sorted({run.exit_code for run in test.runs if run.exit_code})
    return [f"exit code {code}" for code in codes]


def _pass_rule_differences(old: Test, new: Test) -> tuple[list[str], bool]:
    """Compare the exit codes of two results of a test, in the way that verdicts are compared."""
    before, now = _exit_code_shares(old), _exit_code_shares(new)
    more_frequent = sorted(c for c in now if c != PASSED and now[c] > before.get(c, 0))
    failed_before = {check for run in old.runs for check in run.failed_by_rule}
    newly_failed = {check for run in new.runs for check in run.failed_by_rule} - failed_before
    changed = []
    if before != now:
        changed.append(f"passed {_runs_with_code(old, PASSED)} -> {_runs_with_code(new, PASSED)}")
        changed += [f"exit code {code} in {_runs_with_code(new, code)}" for code in more_frequent]
    changed += [f"{check} now fails" for check in sorted(newly_failed)]
    improved = now.get(PASSED, 0) > before.get(PASSED, 0)
    more_unknown = UNDECIDED in more_frequent and not improved
    more_failed = any(code != UNDECIDED for code in more_frequent)
    return changed, more_failed or more_unknown or bool(newly_failed)


def _exit_code_shares(test: Test) -> dict[int, float]:
    counts = Counter(run.exit_code for run in test.runs if run.exit_code is not None)
    return {code: count / len(test.runs) for code, count in counts.items()}


def _runs_with_code(test: Test, code: int) -> str:
    return f"{sum(run.exit_code == code for run in test.runs)} of {len(test.runs)}"


def _verdict_differences(old: Test, new: Test) -> tuple[list[str], bool]:
    """Compare the verdicts of two results of a test.

    It is a regression if a smaller share of the runs is valid, a larger share is invalid or has no
    verdict, or an additional check fails. The same holds for an application that must pass.
    """
    before, now = (
        {verdict: t.verdicts.get(verdict, 0) / len(t.runs) for verdict in VERDICTS}
        for t in (old, new)
    )
    more_frequent = [v for v in VERDICTS if v != "valid" and now[v] > before[v]]
    changed = []
    if before != now:
        valid = [f"{t.verdicts.get('valid', 0)} of {len(t.runs)}" for t in (old, new)]
        changed.append(f"valid {valid[0]} -> {valid[1]}")
        changed += [f"{new.verdicts[v]} {NO_VERDICT.get(v, v)}" for v in more_frequent]
    failed = [{claim for run in test.runs for claim in _failed_checks(run)} for test in (old, new)]
    # A check that is now undecided must not be reported as passing.
    undecided_now = {claim for run in new.runs for claim in run.undecided + run.gate_checks}
    decided = any(run.verdict in ("valid", "invalid") for run in new.runs)
    changed += [f"{claim} now fails" for claim in sorted(failed[1] - failed[0])]
    now_passing = failed[0] - failed[1] - undecided_now if decided else set()
    changed += [f"{claim} now passes" for claim in sorted(now_passing)]
    if old.application != new.application:
        changed.append(f"application {old.application or 'none'} -> {new.application or 'none'}")
    improved = now["valid"] > before["valid"]
    worse = now["valid"] < before["valid"] or now["invalid"] > before["invalid"]
    worse = worse or _application_regressed(old, new)
    return changed, worse or bool(more_frequent and not improved) or bool(failed[1] - failed[0])


def _failed_checks(run: Entry) -> list[str]:
    return run.failed + (run.gate_checks if run.gate == "failed" else [])


def _application_regressed(old: Test, new: Test) -> bool:
    """Return whether an application that must pass fails, or does not pass, in more of its runs."""

    def share(test: Test, results: tuple[str, ...]) -> float:
        return sum(run.application in results for run in test.runs) / len(test.runs)

    return any(run.application_required for run in new.runs) and any(
        share(new, results) > share(old, results)
        for results in (("failed",), ("failed", "unknown"))
    )


def table(found: Sequence[Entry]) -> list[str]:
    """Return a table of tests as lines of text."""
    figures = "ops/s", "p99 ms", "available", "under faults", "writes lost"
    rows: list[tuple[str, ...]] = [("test", "passed", "valid", *figures, "application")]
    for test in tests(found):
        rows.append(
            (
                test.name,
                f"{test.passed} of {len(test.runs)}",
                f"{test.verdicts.get('valid', 0)} of {len(test.runs)}",
                _format_optional(test.ops_per_s, "{:.0f}"),
                _format_optional(test.p99_ms, "{:.0f}"),
                _format_optional(test.available, "{:.1%}"),
                _format_optional(test.fault_share, "{:.0%}"),
                _format_optional(test.lost, "{}"),
                test.application,
            )
        )
    if not any(run.application for run in found):
        rows = [row[:-1] for row in rows]
    if not any(map(overrides_verdict, found)):
        rows = [(row[0], *row[2:]) for row in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def simulation_note(found: Sequence[Entry]) -> str:
    """Return a sentence that names the simulated real servers among the runs; empty without any."""
    return describe_modelled_figures(version for run in found for version in run.simulated_versions)


def configuration_notes(found: Sequence[Entry]) -> list[str]:
    """Return each finding about the runs' configurations once, the repairs first."""
    # The conclusion names the known bugs once, although each variant may cite another origin.
    findings = dict.fromkeys(f for run in found for f in run.findings if f.kind != Kind.KNOWN_BUG)
    repairs = [f"Repaired: {each}." for each in findings if each.effect != Effect.REMARK]
    return repairs + [f"{each}." for each in findings if each.effect == Effect.REMARK]


def write_overview(
    path: Path, found: Sequence[Entry], *, title: str, compared: Sequence[Comparison] = ()
) -> None:
    """Write the overview page next to the runs' folders. Raises `HistoryError`."""
    variants = variant_tables(compared)
    answer = variants and variants.answer
    page = rendered(
        TEMPLATES / "overview.html.j2",
        heading=answer.headline if answer else f"{title}: {format_outcome_counts(found)}",
        compared=[each for each in compared if not each.has_variant_rows],
        variants=variants,
        worst=_worst_tone(found),
        has_overrides=any(map(overrides_verdict, found)),
        tests=tests(found),
        groups=group_failures(found),
        text=_format_optional,
        shown=grid(found, [column.name for each in compared for column in each.columns]),
        figures=FIGURES,
        simulation=simulation_note(found),
        findings=configuration_notes(found),
        address=_report_url,
    )
    write_whole(path, page)


def _report_url(run: Entry) -> str:
    """Return the relative URL of a run's report, or "" if it has none."""
    has_report = run.path and run.verdict != "running"
    return f"{quote(run.path)}/report.html" if has_report else ""


def _worst_tone(entries: Sequence[Entry]) -> str:
    return min(map(tone_of, entries), key=VERDICTS.index)


def _median(values: Sequence[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _format_optional(value: float | None, form: str) -> str:
    return "" if value is None else form.format(value)
