"""The sentences under a scenario's rows: its rankings, and the runs that its figures omit."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from harness.account.blocked_failovers import BlockedFailover
from harness.checkers.health.longest_outage import blocked_failover_of
from harness.history.results import NOT_TESTED
from harness.report.pooled.cells import NEEDS_REPAIR
from harness.report.pooled.figures import LOCAL_WRITES, OUTAGE, WRITE_P50
from harness.report.pooled.sample import Sample
from harness.report.pooled.table import Ranking, Row, Scenario
from harness.verdicts import UNKNOWN
from harness.wording.sentences import format_count, join_with_and

TOO_CLOSE: Final = "too close to call"
# By figure: its name, the labels of the first and the last place, and the comparative.
_RANKS: Final = {
    OUTAGE.id: ("Outage", "Shortest outage", "Longest outage", "shorter"),
    WRITE_P50.id: ("Write latency", "Fastest writes", "Slowest writes", "faster"),
    LOCAL_WRITES.id: (
        "Write latency in the primary's zone",
        "Fastest writes in the primary's zone",
        "Slowest writes in the primary's zone",
        "faster",
    ),
}


def name_rows(rows: Sequence[Row]) -> str:
    return join_with_and([*dict.fromkeys(row.quoted_name for row in rows)])


def describe_ranking(ranking: Ranking) -> str:
    subject, first, last, comparative = _RANKS[ranking.figure.id]

    def exceptions(tier: Sequence[Row]) -> str:
        pairs = [
            f"{low.quoted_name} is {comparative} than {high.quoted_name}"
            for low, high in ranking.exceptions
            if low in tier
        ]
        return f", except that {join_with_and(pairs)}" if pairs else ""

    def describe(tier: Sequence[Row]) -> str:
        return name_rows(tier) + (f" ({TOO_CLOSE}{exceptions(tier)})" if tier[1:] else "")

    match ranking.tiers:
        case [tied]:
            sentences = [f"{subject}: {TOO_CLOSE}{exceptions(tied)}."]
        case [[_] as alone, [_, _, *_] as tied] | [[_, _, *_] as tied, [_] as alone]:
            label = first if alone is ranking.tiers[0] else last
            others = f"{TOO_CLOSE.capitalize()}: {name_rows(tied)}{exceptions(tied)}."
            sentences = [f"{label}: {name_rows(alone)}.", others]
        case tiers:
            labels = [first, *["Then"] * (len(tiers) - 2), last]
            sentences = [f"{a}: {describe(tier)}." for a, tier in zip(labels, tiers, strict=True)]
    if ranking.unranked:
        sentences.append(f"Not ranked: {name_rows(ranking.unranked)}, with too few exact values.")
    return " ".join(sentences)


def qualifications(scenario: Scenario) -> Iterator[str]:
    """Yield what the cells do not show, once for all rows to which the same applies."""
    rows_by_text: dict[str, list[Row]] = {}
    for row in scenario.rows:
        if clauses := [*_omitted_runs(row), *_unreached_limits(row), *_isolation_levels(row)]:
            rows_by_text.setdefault("; ".join(clauses), []).append(row)
    for text, rows in rows_by_text.items():
        yield f"{name_rows(rows)}: {text}."
    yield from _delayed_failovers(scenario)


def _in_runs(count: int, row: Row) -> str:
    return f"in {count} of {format_count(len(row.samples), 'run')}"


def _has_unknown_loss(sample: Sample) -> bool:
    is_explained = sample.lost_writes or sample.missing_hazard
    return bool(sample.loss_check) and not is_explained and not sample.is_lossless


def _has_no_recovery(sample: Sample) -> bool:
    """Return whether the database did not serve again after the faults were healed."""
    check = sample.checks.get("recovers")
    if check is None or check.valid is True or check.evidence.get("ms", 0) is not None:
        return False
    # The run stops waiting when a node cannot restart, although the other nodes may serve.
    was_read = sample.loss_check is not None and sample.loss_check.valid != UNKNOWN
    return not (sample.needs_repair and was_read) or _is_outage_open(sample)


def _is_outage_open(sample: Sample) -> bool:
    return bool(sample.evidence("availability").get("without_kept_write_is_open"))


def _has_open_outage(sample: Sample) -> bool:
    return _is_outage_open(sample) and not _has_no_recovery(sample)


_CONDITIONS: Final[Sequence[tuple[str, Callable[[Sample], bool]]]] = (
    ("no verdict", lambda each: each.run.verdict in ("error", "running")),
    ("unreadable results", lambda e: not e.results and e.run.verdict not in ("error", "running")),
    ("an unknown verdict", lambda each: each.run.verdict == "unknown" and not each.missing_hazard),
    (f"a node could not restart ({NEEDS_REPAIR})", lambda each: each.needs_repair),
    ("did not recover", _has_no_recovery),
    ("the outage lasted until the clients stopped", _has_open_outage),
    ("unknown whether writes were lost", _has_unknown_loss),
    (
        "only a probe confirmed the failover",
        lambda e: bool(e.tested and e.tested.unverified_failovers > len(e.tested.failovers or ())),
    ),
)


def _omitted_runs(row: Row) -> Iterator[str]:
    for text, holds in _CONDITIONS:
        if count := sum(map(holds, row.samples)):
            yield f"{text} {_in_runs(count, row)}"
    if any(record.faults for record in row.records):
        for reason, count in row.missing_hazards.items():
            yield f"{NOT_TESTED} {_in_runs(count, row)}, because {reason}"


def _unreached_limits(row: Row) -> Iterator[str]:
    limits = Counter(
        (limit.option, limit.why, limit.remedy)
        for each in row.samples
        for check in each.checks.values()
        if check.is_untested
        and (limit := check.unreached_limit) is not None
        and limit.why != each.missing_hazard
    )
    for (option, why, remedy), count in limits.items():
        yield f"{option} was {NOT_TESTED} {_in_runs(count, row)}, because {why} ({remedy})"


def _isolation_levels(row: Row) -> Iterator[str]:
    found = (each.evidence("isolation").get("holds") for each in row.samples)
    levels = Counter(", ".join(each) or "no level" for each in found if isinstance(each, list))
    for text, count in levels.most_common():
        yield f"{text} held {_in_runs(count, row)}"


def _delayed_failovers(scenario: Scenario) -> Iterator[str]:
    """Yield why failovers were delayed, with one example for the rows with the same obstacles."""
    alike: dict[tuple[str, ...], list[tuple[Row, Sample, BlockedFailover]]] = {}
    for row in scenario.rows:
        for sample in row.samples:
            blocked = blocked_failover_of(sample.checks)
            # Among many runs, one run's wait for the configured timeout is no finding.
            if blocked and (blocked.remedy or len(row.samples) == 1):
                texts = (each.text for stage in blocked.stages for each in stage.obstacles)
                alike.setdefault((*texts, blocked.remedy), []).append((row, sample, blocked))
                break
    for (row, sample, blocked), *others in alike.values():
        seed = f", seed {sample.run.seed}" if row.samples[1:] else ""
        same = name_rows([other for other, _, _ in others])
        likewise = f" The same applies to {same}." if others else ""
        yield f"{row.quoted_name}{seed}: {blocked}.{likewise}"
