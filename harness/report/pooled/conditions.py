"""The conditions under which a table's figures hold, derived from the records of its runs."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from statistics import mode
from typing import Final

from harness.environments.preload.disk_clock_faults import UNSYNCED_OPTION
from harness.errors import HarnessError
from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.report.pooled.table import Row, Scenario, Table
from harness.wording.sentences import format_count, format_whole_percent, join_with_and
from harness.wording.simulation import describe_assumed_times, describe_modelled_figures

BUNDLED_MEMORYDB: Final = "memorydb"


def conditions_of(table: Table) -> list[str]:
    """Return each condition once, with the scenarios that it applies to unless those are all."""
    rows = table.rows
    found = _sentence("The server is {}.", rows, lambda record: record.target.version)
    found += [*_simulation(rows), *_clients(rows), *_failure_detection(rows), *_fault_shares(table)]
    found += _sentence("A power failure {}.", rows, _power_failure)
    if any(len({*map(_topology, _records(each.rows))}) > 1 for each in table.scenarios):
        found += _sentence("The deployment has {}.", rows, _topology)
    remarks = {each: [*_unequal_conditions(each)] for each in table.scenarios}
    for remark in dict.fromkeys(remark for each in remarks.values() for remark in each):
        titles = [each.title for each, own in remarks.items() if remark in own]
        is_general = len(titles) == len(remarks)
        found.append(remark if is_general else f"{remark.removesuffix('.')} ({'; '.join(titles)}).")
    return found


def _records(rows: Sequence[Row]) -> list[RunRecord]:
    return [record for row in rows for record in row.records]


def _sentence(form: str, rows: Sequence[Row], value_of: Callable[[RunRecord], str]) -> list[str]:
    """Fill in a value, with the variants that have it unless all do. "" is an unknown value."""
    values: dict[str, dict[str, None]] = {}
    for row in rows:
        for record in row.records:
            own = values.setdefault(row.quoted_name, {})
            own.update(dict.fromkeys(filter(None, [value_of(record)])))
    texts = {name: " or ".join(sorted(own)) for name, own in values.items() if own}
    if not texts:
        return []
    (usual, count), *others = Counter(texts.values()).most_common()
    is_complete = len(texts) == len(values)
    if is_complete and not others:
        return [form.format(usual)]
    is_shared = is_complete and count > 2
    parts = [
        f"{text} on {join_with_and([name for name in texts if texts[name] == text])}"
        for text in dict.fromkeys(texts.values())
        if text != usual or not is_shared
    ]
    return [form.format("; ".join(parts + [f"{usual} on the others"] * is_shared))]


def _simulation(rows: Sequence[Row]) -> Iterator[str]:
    simulated = [each.environment for each in _records(rows) if each.environment.simulated]
    versions = (v for row in rows for each in row.samples for v in each.run.simulated_versions)
    if note := describe_modelled_figures(versions):
        yield note
    if models := [row.quoted_name for row in rows if _runs_models(row)]:
        names = join_with_and([*dict.fromkeys(models)])
        yield f"The servers of {names} are Python models in the simulator, with modelled times."
    yield from describe_assumed_times(simulated)
    if any(each.spec.target == BUNDLED_MEMORYDB for each in _records(rows)):
        yield (
            "The target memorydb is this project's implementation of the MemoryDB paper. Its "
            "results say nothing about the AWS service."
        )


def _runs_models(row: Row) -> bool:
    return any(each.environment.runs_models for each in row.records)


def _clients(rows: Sequence[Row]) -> Iterator[str]:
    def load(record: RunRecord) -> str:
        spec = record.spec
        rate = f"{spec.rate:g} operations per second in total" if spec.rate else "no rate limit"
        return "" if spec.is_recorded else f"{format_count(spec.concurrency, 'client')} with {rate}"

    def timeout(record: RunRecord) -> str:
        if (seconds := record.spec.timeout_s) is not None:
            return f"{seconds:g} s"
        return "" if record.spec.is_recorded else "random for each client"

    def value_size(record: RunRecord) -> str:
        return f"{record.spec.value_size:,} bytes" if record.spec.value_size else ""

    yield from _sentence("The load is {}.", rows, load)
    yield from _sentence("Each value has {}.", rows, value_size)
    for sentence in _sentence("The client timeout is {}.", rows, timeout):
        is_random = any(each.faults and each.spec.timeout_s is None for each in _records(rows))
        yield sentence + " It affects the outages; set it with --timeout." * is_random
    yield from _sentence("Clients find the primary {}.", rows, _discovery)


def _discovery(record: RunRecord) -> str:
    """Return how the built-in clients of Redis-compatible servers find a new primary."""
    from harness.db import TARGETS
    from harness.registry import load

    spec = record.spec
    is_built_in = record.asked and record.asked.protocol == "redis" and not spec.is_recorded
    if not is_built_in or not record.faults or spec.node_count == 1 or spec.addresses:
        return ""
    try:
        queries_servers = getattr(load(TARGETS, spec.target), "guide", None) is not None
    except HarnessError:  # the target of a stored run is not installed
        return ""
    if queries_servers:
        return "by querying the servers"
    return "through the harness" + (f" (--clients {spec.clients})" if spec.clients else "")


def _failure_detection(rows: Sequence[Row]) -> list[str]:
    def timeout(record: RunRecord) -> str:
        ms = record.asked.failover_timeout_ms if record.asked and record.faults else 0
        return f"{ms / 1000:g} s" if ms else ""

    return _sentence("The failover timeout is {}.", rows, timeout)


def _power_failure(record: RunRecord) -> str:
    """Return what a power failure does to the unsynced data, if the run had one."""
    if not any(facts_of(kind, record).has("cuts-power") for kind in record.faults):
        return ""
    if record.spec.env_options.get(UNSYNCED_OPTION) == "lost":
        return "discards all unsynced data and damages no file"
    return "discards a random part of the unsynced data"


def _topology(record: RunRecord) -> str:
    nodes = format_count(len(record.nodes) or record.spec.node_count, "node")
    shards = len(record.found.shards) if record.found else 1
    return f"{nodes} in {shards} shards" if shards > 1 else nodes


def _fault_shares(table: Table) -> Iterator[str]:
    shares = sorted(e.run.fault_share for e in table.samples if e.run.fault_share is not None)
    if shares:
        ends = dict.fromkeys(map(format_whole_percent, (shares[0], shares[-1])))
        yield f"Faults filled {' to '.join(ends)} of each run."


def _unequal_conditions(scenario: Scenario) -> Iterator[str]:
    records = {row.quoted_name: row.record for row in scenario.rows if row.record}
    yield from dict.fromkeys(fairness_remarks(records))
    if any(record.spec.variant for record in records.values()):  # only variants share a schedule
        yield from _unequal_schedules(scenario.rows)


def _unequal_schedules(rows: Sequence[Row]) -> Iterator[str]:
    """Yield a remark on the variants whose faults had other times than most with the same seed."""
    by_seed: dict[int, dict[str, object]] = {}
    for row in rows:
        for record in row.records:
            if faults := [*record.plan, *record.overtime_faults]:
                times = [(fault.fault, fault.at_s, fault.until_s) for fault in faults]
                length_s = record.extended_to_s or record.spec.time_limit_s
                by_seed.setdefault(record.spec.seed, {})[row.quoted_name] = (length_s, *times)
    names = set()
    for schedules in by_seed.values():
        usual = mode(schedules.values())
        names |= {name for name, schedule in schedules.items() if schedule != usual}
    if names:
        yield f"The fault schedule or the run's length differs on {join_with_and(sorted(names))}."


def fairness_remarks(records: Mapping[str, RunRecord]) -> Iterator[str]:
    """Yield the ways in which the same options meant different conditions for the targets."""
    declared = {name: each.asked for name, each in records.items() if each.asked and each.faults}
    by_method: dict[str, list[str]] = {}
    for name, asked in declared.items():
        built_in = {facts_of(kind, records[name]).built_in for kind in records[name].faults}
        if asked.manual_failover and "failover" in built_in:
            by_method.setdefault(asked.manual_failover, []).append(name)
    if len(by_method) > 1:
        methods = (f"{method} on {join_with_and(names)}" for method, names in by_method.items())
        yield (
            f"The faults are not equal: failover is {', but '.join(methods)}. To compare unplanned "
            "failovers, run targets that fail over automatically under partition-primary,kill."
        )
    automatic = [name for name, asked in declared.items() if asked.fails_over]
    # A simulated Python model may fail over too, although no check requires it.
    real = [name for name in declared if not records[name].environment.runs_models]
    if automatic and (others := [name for name in real if name not in automatic]):
        yield (
            f"Automatic failover is promised by {join_with_and(automatic)}, but not by "
            f"{join_with_and(others)}."
        )
    randomized = [name for name, record in records.items() if record.spec.world is not None]
    if randomized and len(randomized) < len(records):
        yield (
            "With --nemesis all, the seed also chooses the bandwidth, the share of slow segments "
            f"and the mix of operations, but only for {join_with_and(randomized)}."
        )
    for name, record in records.items():
        if record.spec.bug is not None:
            yield f"{name} ran with the deliberate bug {record.spec.bug}."
        if record.target.stand_in:
            yield f"{record.target.stand_in}."
