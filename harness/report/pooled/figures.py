"""The columns of the pooled table, and how each is read from one run."""

from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple

from harness.checkers.health.available_time import may_include_lost_writes
from harness.checkers.health.longest_outage import is_lower_bound
from harness.history.results import CheckState
from harness.judging.principal import BUSY_KEY_READS, IDLE_KEY_READS, READ_LATENCY, WRITE_LATENCY
from harness.report.pooled.sample import Sample
from harness.report.pooled.statistics import Count, Reading, Spread, count_of, spread_of
from harness.report.run_labels import tone_of

FAILED_CHECK: Final = "failed:"  # begins the id of the figure for a workload's own check
Part = tuple[int, int | None]  # one run's count and denominator


class Group(StrEnum):
    """The parts of a table that is too wide for one line."""

    SAFETY = "Safety and outages"
    SERVICE = "Availability and other checks"
    LATENCY = "Latency and throughput"
    ZONES = "Median latency outside faults, by the client's zone"


class Figure(NamedTuple):
    """A column. It has either `tally` or `read`, which return None if a run lacks the figure.

    Attributes:
        id: Its name in JSON, which ends with the unit.
        check: For a count of failures, the check whose evidence shows one.
        is_modelled: In a simulation, it follows from assumed times.
        is_detail: The terminal shows it only with --verbose.
    """

    id: str
    heading: str
    group: Group
    tally: Callable[[Sample], Part | None] | None = None
    read: Callable[[Sample], Reading | None] | None = None
    check: str = ""
    is_modelled: bool = False
    is_detail: bool = False

    def pooled(self, samples: Iterable[Sample]) -> Count | Spread | None:
        if self.tally is not None:
            return count_of([_unless_foreign(self.tally, each) for each in samples])
        return spread_of(self.readings(samples))

    def readings(self, samples: Iterable[Sample]) -> list[Reading | None]:
        assert self.read is not None
        return [_unless_foreign(self.read, each) for each in samples]


def _unless_foreign[T](measure: Callable[[Sample], T | None], sample: Sample) -> T | None:
    try:
        return measure(sample)
    except LookupError, TypeError, ValueError:  # another release's evidence, or a user's check
        return None


def _one(condition: object) -> Part:
    return int(bool(condition)), 1


def _reading(value: float | None, scale: float = 1) -> Reading | None:
    return None if value is None else Reading(round(scale * value, 6))


def _had_hazard(sample: Sample) -> Part | None:
    return None if sample.tested is None else _one(not sample.missing_hazard)


def _failed_over(sample: Sample) -> Part | None:
    tested = sample.tested
    if tested is not None and tested.unverified_failovers:
        return _one(True)
    if tested is None or tested.failovers is None or tested.leaderless:
        return None
    return _one(tested.failovers)


def _had_loss(sample: Sample) -> Part | None:
    return _one(sample.lost_writes) if sample.lost_writes or sample.is_lossless else None


def _lost_writes(sample: Sample) -> Part | None:
    if _had_loss(sample) is None:
        return None
    return sample.lost_writes, sample.evidence("loss").get("acknowledged")


def _violated(check: str, sample: Sample) -> Part | None:
    state = sample.state_of(check)
    is_decided = state in (CheckState.HELD, CheckState.VIOLATED)
    return _one(state is CheckState.VIOLATED) if is_decided else None


def _application_failed(sample: Sample) -> Part | None:
    result = sample.run.application
    return _one(result == "failed") if result in ("passed", "failed") else None


def _outage(sample: Sample) -> Reading | None:
    if sample.faults_missed:
        return None
    evidence = sample.evidence("availability")
    return Reading(float(evidence["without_kept_write_s"]), is_lower_bound(evidence))


def _loss_window(sample: Sample) -> Reading:
    evidence = sample.evidence("loss")
    longest = max(each["seconds"] for each in evidence["losses"])
    return Reading(float(longest), bool(evidence.get("window_may_be_longer")))


def _two_primaries(sample: Sample) -> Reading | None:
    # Releases that did not measure this time also lack the outage.
    if sample.tested is None or "without_kept_write_s" not in sample.evidence("availability"):
        return _reading(sample.tested.two_primaries_s if sample.tested else None)
    return Reading(sample.tested.two_primaries_s or 0.0)


def _recovery(check: str, field: str, sample: Sample) -> Reading:
    evidence = sample.evidence(check)
    if (at_most := evidence[f"{field}_s"]) is not None:
        return Reading(float(at_most))
    return Reading(float(evidence[f"{field}_at_least_s"]), is_lower_bound=True)


def _writable(sample: Sample) -> Reading | None:
    return None if sample.faults_missed else _reading(sample.run.write_available, 100)


def _available(sample: Sample) -> Reading | None:
    """Return the share for all operations, if the run cannot tell writes from reads."""
    return _reading(sample.run.available, 100) if sample.run.write_available is None else None


def _readable(sample: Sample) -> Reading | None:
    share = sample.evidence("availability")["read_available"]
    return None if sample.faults_missed else _reading(share, 100)


def _stale_reads(sample: Sample) -> Part | None:
    nodes = sample.evidence("staleness").values()
    stale, reads = (sum(node[count] for node in nodes) for count in ("missed", "reads"))
    return (stale, reads) if reads else None


def _replica_lag(sample: Sample) -> Reading:
    return Reading(max(node["lag_ms"]["max"] for node in sample.evidence("staleness").values()))


def _lost_updates(sample: Sample) -> Part:
    evidence = sample.evidence("resource")
    return int(evidence["lost_updates"]), int(evidence["updates"])


def _latency(label: str, position: int, sample: Sample) -> Reading:
    """Return a p50 or p99 in ms. Results store them only in a measurement's `brief`."""
    measurements = sample.results.measurements if sample.results else ()
    brief = {each.label: each.brief for each in measurements}[label]
    number, unit = brief.split(", ")[position].split()
    return Reading(float(number) * {"ms": 1, "s": 1000}[unit])


def _zone_latency(kind: str, zone: str, sample: Sample) -> Reading:
    return Reading(float(sample.evidence("performance")["by_zone"][kind][zone]))


def may_overstate_writable(sample: Sample) -> bool:
    return sample.run.write_available is not None and may_include_lost_writes(sample.checks)


def _count(
    id: str, heading: str, count: Callable[[Sample], Part | None], check: str = ""
) -> Figure:
    return Figure(id, heading, Group.SAFETY, tally=count, check=check)


def _service(id: str, heading: str, read: Callable[[Sample], Reading | None]) -> Figure:
    return Figure(id, heading, Group.SERVICE, read=read, is_modelled=not id.endswith("_percent"))


def _latency_figure(id: str, heading: str, label: str, position: int = 0) -> Figure:
    read = partial(_latency, label, position)
    return Figure(id, f"{heading} in ms", Group.LATENCY, read=read, is_modelled=True)


PASSED: Final = _count("passed", "passed", lambda each: _one(tone_of(each.run) == "valid"))
VALID: Final = _count("valid", "valid", lambda each: _one(each.run.verdict == "valid"))
APPLICATION: Final = _count("application_failed", "application failed", _application_failed)
HAZARD: Final = _count("hazard_occurred", "hazard occurred", _had_hazard)
FAILED_OVER: Final = _count("failed_over", "failed over", _failed_over)
RUNS_WITH_LOSS: Final = _count("runs_with_loss", "runs with loss", _had_loss, "loss")
WRITES_LOST: Final = _count("writes_lost", "writes lost", _lost_writes, "loss")
NOT_LINEARIZABLE: Final = _count(
    "not_linearizable", "not linearizable", partial(_violated, "linearizable"), "linearizable"
)
OUTAGE: Final = Figure("outage_s", "outage in s", Group.SAFETY, read=_outage, is_modelled=True)
LOSS_WINDOW: Final = _service("loss_window_s", "loss window in s", _loss_window)
TWO_PRIMARIES: Final = _service("two_primaries_s", "two primaries in s", _two_primaries)
WRITABLE: Final = _service("writable_percent", "writable in %", _writable)
STALE_READS: Final = Figure("stale_reads", "stale replica reads", Group.SERVICE, tally=_stale_reads)
REPLICA_LAG: Final = _service("replica_lag_ms", "longest replica lag in ms", _replica_lag)
FAULT_SHARE: Final = _service(
    "under_faults_percent",
    "time filled by faults in %",
    lambda each: _reading(each.run.fault_share, 100),
)._replace(is_detail=True)
WRITE_P50: Final = _latency_figure("write_p50_ms", "write p50", WRITE_LATENCY)
READ_P50: Final = _latency_figure("read_p50_ms", "read p50", READ_LATENCY)
IDLE_KEY_P50: Final = _latency_figure("idle_key_read_p50_ms", "idle-key read p50", IDLE_KEY_READS)
LOCAL_WRITES, REMOTE_WRITES, LOCAL_READS, REMOTE_READS = (
    Figure(
        f"{kind}_{zone}_ms",
        f"{kind}, {name} in ms",
        Group.ZONES,
        read=partial(_zone_latency, kind, zone),
        is_modelled=True,
    )
    for kind in ("write", "read")
    for zone, name in (("primary_zone", "primary's zone"), ("other_zones", "other zones"))
)
FIGURES: Final = (
    PASSED,
    VALID,
    APPLICATION,
    RUNS_WITH_LOSS,
    WRITES_LOST,
    _count("updates_lost", "updates lost", _lost_updates, "resource"),
    NOT_LINEARIZABLE,
    OUTAGE,
    HAZARD,
    FAILED_OVER,
    LOSS_WINDOW,
    TWO_PRIMARIES,
    WRITABLE,
    _service("readable_percent", "readable in %", _readable),
    _service("available_percent", "available in %", _available),
    _service("serves_again_s", "serves again in s", partial(_recovery, "recovers", "serves_again")),
    _service("redundancy_s", "redundant again in s", partial(_recovery, "redundancy", "restored")),
    STALE_READS,
    REPLICA_LAG,
    FAULT_SHARE,
    WRITE_P50,
    _latency_figure("write_p99_ms", "write p99", WRITE_LATENCY, 1),
    READ_P50,
    _latency_figure("read_p99_ms", "read p99", READ_LATENCY, 1)._replace(is_detail=True),
    IDLE_KEY_P50,
    _latency_figure("busy_key_read_p50_ms", "busy-key read p50", BUSY_KEY_READS),
    Figure(
        "ops_per_s",
        "ops/s",
        Group.LATENCY,
        read=lambda each: _reading(each.run.ops_per_s),
        is_modelled=True,
    ),
    LOCAL_WRITES,
    REMOTE_WRITES,
    LOCAL_READS,
    REMOTE_READS,
)
_CHECKS_WITH_FIGURES: Final = frozenset(
    {"loss", "linearizable", "availability", "staleness", "resource"}
)


def figures_of(samples: Iterable[Sample]) -> Iterator[Figure]:
    """Yield the built-in figures, and the failures of the workloads' other principal checks."""
    principal = (row for each in samples if each.results for row in each.results.principal)
    checks = dict.fromkeys(check for row in principal for check in row.checks)
    yield from FIGURES
    for check in checks:
        if check not in _CHECKS_WITH_FIGURES:
            count = partial(_violated, check)
            heading = f"check {check} failed"
            yield Figure(f"{FAILED_CHECK}{check}", heading, Group.SERVICE, count, check=check)
