"""The steps of a minimization. Each removes one kind of element while the violation remains.

A candidate is a reduced version of the failing run, and a trial executes one candidate. The steps
that make all later trials cheaper come first: they remove most operations and idle time.

Most steps use `ddmin`. For example, if a run with the faults [a, b, c, d] fails only because of c,
`ddmin` tries no faults (passes), then [c, d] (fails, so a and b are dropped), then [d] (passes),
and ends with [c].

To add a step, write a function `(trials, candidate) -> Candidate` and call it from `minimize`:

- Return a changed candidate only if `trials.fails` accepted it; otherwise return the argument.
- Make sure that the change is a reduction. `trials.fails` does not compare sizes.
- Try any candidate, even one that cannot run: a refusal counts as passing. Results are
  cached, so a repeated candidate costs no further run.
- If the step also suits `_minimize_generated`, handle `candidate.operations` being None.
"""

import contextlib
import itertools
import json
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.campaigns.shrinking import cuts
from harness.campaigns.shrinking.candidates import Candidate, CandidateRunner, OperationRanking
from harness.campaigns.shrinking.real_trials import SearchTimeout
from harness.environments.nodes import node_names
from harness.history.record import PlannedFault, PlannedOperation
from harness.spec import NONE, Spec
from harness.topology import Shard
from harness.violations.checks import CHECKS, LIMIT_FIELDS

TIME_AFTER_LAST_EVENT_S = 0.5  # from the last planned fault or operation to the end of the run
# each attempt to reproduce the failure keeps this many times more operations
OPERATION_GROWTH_FACTOR = 4
OPERATIONS_PER_SECOND = 100  # a second of virtual time costs as much CPU as this many operations
# Shorter idle times to try between two planned faults or operations, the shortest first.
CANDIDATE_GAPS_S = (0.01, 0.05, 0.2)
MIN_SAVING_S, MIN_SAVING_RATIO = 0.1, 0.25  # a shorter gap is tried only if it saves this much
MERGED_CLIENT_COUNTS = (4, 8)  # when merging clients, try these numbers of clients
MAX_CLIENT_NUMBERINGS = 12  # assignments of client numbers to try
MAX_SIMPLIFIED_OPERATIONS = 8  # in a larger run, simpler operations help no reader
MAX_REGROWTH_S = 2.0  # fixing the operations of a real run may lengthen it by this much
SHARDS_OPTION = "shards"  # the target option that sets the number of shards
# Spec fields that have no effect when the plan lists the operations.
GENERATOR_FIELDS = ("rate", "interval_s", "rest_s")
# Spec fields that may matter to the violation, but have a default.
OPTIONAL_FIELDS = (
    "timeout_s",
    "clients",
    "value_size",
    "keys",
    "write_concern",
    *LIMIT_FIELDS,
    "require_ok",
    "require_faults",
    "beyond_tolerance",
    "world",
    "storm",
)
PROMISE_FIELDS = ("write_concern", "max_loss_s")  # these decide which writes must survive
# With fewer nodes or other timeouts, these checks fail merely because no failover is possible.
OUTAGE_CHECKS = ("availability", "fails-over", "recovers")


def minimize(trials: CandidateRunner, candidate: Candidate, shards: Sequence[Shard]) -> Candidate:
    """Apply every minimization step to a failing run, and return the smallest result.

    Args:
        shards: The shards of the original run.
    """
    if candidate.operations is None:
        return _minimize_generated(trials, candidate)
    # Coarse reductions, which make all later attempts cheaper to run.
    candidate = _merge_clients(trials, candidate)
    candidate = _with_needed_faults(trials, candidate)
    if trials.wanted.claim not in OUTAGE_CHECKS:
        candidate = _with_one_shard(trials, candidate, shards)
        candidate = _with_fewer_nodes(trials, candidate)
    candidate = _with_fewer_operations(trials, candidate)
    candidate = _renumber_clients(trials, candidate)
    candidate = _shorten_idle_gaps(trials, candidate)
    # Fine reductions, which try single operations, pairs of clients and single settings.
    candidate = _with_needed_operations(trials, candidate)
    candidate = _with_plain_operations(trials, candidate)
    candidate = _with_fewer_clients(trials, candidate)
    candidate = _with_defaults(trials, candidate)
    # Removed operations leave new gaps, and the changes above may make more operations unneeded.
    candidate = _shorten_idle_gaps(trials, candidate)
    return _with_needed_operations(trials, candidate)


def minimize_real(trials: CandidateRunner, original: Candidate, ranking: OperationRanking) -> None:
    """Try ever smaller versions of a real run; `trials` keeps the latest one that fails.

    There is time for only a few trials, so the largest reductions come first: the run is cut short
    and loses faults while the workload still generates its operations. Nodes and settings are kept,
    because a server with other settings may fail the same check by design.
    """
    candidate = original
    with contextlib.suppress(SearchTimeout):  # a few fixed operations may still fit into the budget
        candidate = next(filter(trials.fails, cuts.cuts(original, ranking.onset_s)), original)
    if is_cut := candidate != original:
        candidate = _with_needed_time(trials, _ended_at_onset(trials, candidate))
        ranking = trials.rank(candidate) or ranking
    end = candidate.spec.time_limit_s if ranking.end_s is None else ranking.end_s
    cut = replace(candidate, faults=tuple(f for f in candidate.faults if f.at_s <= end))
    related = ranking.operations[: ranking.related or ranking.min_count]
    no_faults = _with_operations(replace(candidate, faults=()), related)
    attempts = [
        _cap_gaps_between(no_faults, 0, math.inf, CANDIDATE_GAPS_S[0]),
        _with_operations(cut, related),
        _with_operations(cut, ranking.operations),
    ]
    if is_cut:  # the operations of clients that waited long for a recovery would undo the cut
        longest_s = candidate.spec.time_limit_s + MAX_REGROWTH_S
        attempts = [each for each in attempts if each.spec.time_limit_s <= longest_s]
    candidate = next(filter(trials.fails, attempts), candidate)
    if candidate.operations is None:
        if not is_cut:
            _with_needed_time(trials, candidate)
        return
    if not is_cut:
        candidate = _shorten_idle_gaps(trials, _with_needed_faults(trials, candidate))
    candidate = _with_needed_operations(trials, candidate)
    _renumber_clients(trials, _shorten_idle_gaps(trials, candidate))


def _with_needed_time(trials: CandidateRunner, whole: Candidate) -> Candidate:
    """Remove the faults that a real run does not need, and the time around the others."""

    def fails_with(faults: Sequence[PlannedFault]) -> bool:
        # Most violations need a fault, so a run without any is the last to be tried.
        return bool(faults) and trials.fails(cuts.with_only(whole, faults))

    needed = ddmin(whole.faults, fails_with)
    candidate = whole if len(needed) == len(whole.faults) else cuts.with_only(whole, needed)
    candidate = next(filter(trials.fails, cuts.compacted(candidate)), candidate)
    if len(candidate.faults) == 1 and trials.fails(attempt := cuts.with_only(candidate, ())):
        candidate = attempt
    return candidate if candidate == whole else _ended_at_onset(trials, candidate)


def _ended_at_onset(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Cut a failing candidate again if its own trial failed much earlier than it ended."""
    ranking = trials.rank(candidate)
    if ranking is None or ranking.onset_s is None:
        return candidate
    attempt = cuts.ended_after(candidate, ranking.onset_s)
    is_accepted = cuts.is_much_shorter(attempt, candidate) and trials.fails(attempt)
    return attempt if is_accepted else candidate


def _minimize_generated(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Minimize a run whose operations cannot be replayed individually."""
    candidate = _with_needed_faults(trials, candidate)
    candidate = _shorten_idle_gaps(trials, candidate)
    trimmed = _trim_time_limit(candidate)
    candidate = trimmed if trials.fails(trimmed) else candidate
    # Find the smallest number of clients that still fails, by binary search.
    low, high = _min_clients(candidate.spec), candidate.spec.concurrency
    while low < high:
        middle = (low + high) // 2
        attempt = replace(candidate, spec=replace(candidate.spec, concurrency=middle))
        if trials.fails(attempt):
            candidate, high = attempt, middle
        else:
            low = middle + 1
    return _with_defaults(trials, candidate)


def ddmin[T](items: Sequence[T], fails: Callable[[Sequence[T]], bool]) -> Sequence[T]:
    """Return a failing subsequence of `items` from which no single item can be removed.

    This is delta debugging (Zeller & Hildebrandt 2002). Large chunks are removed first, starting at
    the front. `fails(items)` must be true.
    """
    if not items or fails([]):
        return []
    size = math.ceil(len(items) / 2)
    while True:
        start, removed = 0, False
        while start < len(items):
            remaining = [*items[:start], *items[start + size :]]
            if remaining and fails(remaining):
                items, removed = remaining, True
            else:
                start += size
        if size == 1 and not removed:
            return items
        size = max(1, size // 2)


# --- operations and faults


def initial_operations(
    trials: CandidateRunner, candidate: Candidate, ranking: OperationRanking
) -> Candidate | None:
    """Return a failing version of the run with only a few of the most relevant operations.

    Candidates are tried in the order of their estimated CPU cost. Returns None if the run passes
    even with all ranked operations.

    For example, with 100 ranked operations, a `min_count` of 4 and a known `end_s`, the trials keep
    the 4, 16 and 64 most relevant operations, and then all of them.
    """
    ends = [ranking.end_s] if ranking.end_s is not None else _candidate_end_times(candidate)
    size, sizes = ranking.min_count, list[int]()
    growth = OPERATION_GROWTH_FACTOR if ranking.end_s is not None else OPERATION_GROWTH_FACTOR**2
    while not sizes or sizes[-1] < len(ranking.operations):
        sizes.append(size)
        size *= growth
    tries = sorted(
        itertools.product(ends, sizes), key=lambda each: each[0] * OPERATIONS_PER_SECOND + each[1]
    )
    for end, size in tries:
        faults = tuple(fault for fault in candidate.faults if fault.at_s <= end)
        prefix = [each for each in ranking.operations if each.at_s <= end][:size]
        attempt = _with_operations(replace(candidate, faults=faults), prefix)
        if trials.fails(attempt):
            return attempt
    return None


def _candidate_end_times(candidate: Candidate) -> list[float]:
    """Return the times at which to try ending the run, in seconds.

    These are the time limit and, if it is much earlier, the time at which the first faults heal.
    """
    end, healed = candidate.spec.time_limit_s, 0.0
    for fault in candidate.faults:
        if 0 < healed <= fault.at_s:
            break
        healed = max(healed, fault.until_s)
    return [healed, end] if 0 < healed < end / 2 else [end]


def _with_fewer_operations(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Remove the operations that are least relevant to the violation.

    Operations are ranked again after each reduction, because the new violation may need fewer of
    them. Finally, the least relevant half or quarter is removed.
    """
    ranking = trials.rank(candidate)
    while candidate.operations and ranking is not None and ranking.end_s is not None:
        count = len(candidate.operations)
        smaller = initial_operations(trials, candidate, ranking)
        if smaller is None or len(smaller.operations or ()) >= count:
            break
        candidate, ranking = smaller, trials.rank(smaller)
    # Try to drop a half of the operations, then a quarter of what remains, twice.
    for share in (2, 4, 4):
        if candidate.operations and ranking is not None:
            most_relevant = ranking.operations[: -max(1, len(candidate.operations) // share)]
            smaller = _with_operations(candidate, most_relevant)
            if trials.fails(smaller):
                candidate, ranking = smaller, trials.rank(smaller)
    return candidate


def _with_operations(candidate: Candidate, operations: Sequence[PlannedOperation]) -> Candidate:
    """Return a candidate with these operations in time order, and a trimmed time limit."""
    ordered = sorted(operations, key=lambda each: each.at_s)
    spec = candidate.spec
    if ordered and ordered[-1].at_s >= spec.time_limit_s:  # the clients waited for a recovery
        spec = replace(spec, time_limit_s=math.floor(ordered[-1].at_s) + 1.0)
    return _trim_time_limit(replace(candidate, spec=spec, operations=tuple(ordered)))


def _with_needed_faults(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Remove every fault that the violation does not need."""

    def candidate_with(faults: Sequence[PlannedFault]) -> Candidate:
        changed = replace(candidate, faults=tuple(faults))
        return changed if candidate.operations is None else _trim_time_limit(changed)

    return candidate_with(
        ddmin(candidate.faults, lambda remaining: trials.fails(candidate_with(remaining)))
    )


def _with_needed_operations(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Remove every operation that the violation does not need."""
    ranking = trials.rank(candidate)
    if ranking is None:
        return candidate

    def candidate_with(operations: Sequence[PlannedOperation]) -> Candidate:
        return _with_operations(candidate, operations)

    # `ddmin` removes items from the front, so put the least relevant operations there.
    least_relevant_first = ranking.operations[::-1]
    # The ranking omits operations invoked after the violation, and `ddmin` needs a failing start.
    if not trials.fails(candidate_with(least_relevant_first)):
        least_relevant_first = candidate.operations or ()
    return candidate_with(
        ddmin(least_relevant_first, lambda remaining: trials.fails(candidate_with(remaining)))
    )


def _with_plain_operations(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Replace operations with ones that a reader can repeat more easily."""
    for position in range(len(candidate.operations or ())):
        operations = list(candidate.operations or ())
        if len(operations) > MAX_SIMPLIFIED_OPERATIONS:
            break
        for simpler in _simpler_operations(operations[position], candidate.spec.workload):
            operations[position] = simpler
            if trials.fails(attempt := replace(candidate, operations=tuple(operations))):
                candidate = attempt
                break
    return candidate


def _simpler_operations(operation: PlannedOperation, workload: str) -> Iterator[PlannedOperation]:
    """Yield a plain write for a compare-and-set, and each single step of a transaction."""
    match workload, operation.value:
        case "register", [key, [_, new]] if operation.f.startswith("cas"):
            yield replace(operation, f="write", value=[key, new], how=None)
        case "list-append" | "rw-register", [group, [_, *_] as steps] if operation.f != "read":
            # The other forms need particular steps, such as a read for WATCH.
            plain = (replace(operation, f="txn", value=[group, [s]], how=None) for s in steps)
            yield from (each for each in plain if each != operation)


# --- time


def _trim_time_limit(candidate: Candidate) -> Candidate:
    """Return the run with a time limit that ends soon after its last fault or operation."""
    limit = min(
        candidate.spec.time_limit_s,
        math.ceil(10 * (_last_event_time(candidate) + TIME_AFTER_LAST_EVENT_S)) / 10,
    )
    return replace(candidate, spec=replace(candidate.spec, time_limit_s=limit))


def _shorten_idle_gaps(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Shorten the gaps between the starts and ends of faults, the longest first."""
    for number in sorted(
        range(len(_fault_gaps(candidate))), key=lambda n: -_fault_gaps(candidate)[n][1]
    ):
        begin, length = _fault_gaps(candidate)[number]
        for gap in CANDIDATE_GAPS_S:
            attempt = _cap_gaps_between(candidate, begin, begin + length, gap)
            saved = _last_event_time(candidate) - _last_event_time(attempt)
            if saved > max(MIN_SAVING_S, MIN_SAVING_RATIO * length) and trials.fails(attempt):
                candidate = attempt
                break
    return candidate


def _fault_gaps(candidate: Candidate) -> list[tuple[float, float]]:
    """Return the start and the length of each gap between the starts and ends of faults.

    A fault from 2 s to 5 s and a last operation at 6 s give [(0, 2), (2, 3), (5, 1)].
    """
    boundaries = {
        0.0,
        _last_event_time(candidate),
        *_event_times(replace(candidate, operations=None)),
    }
    return [(a, b - a) for a, b in itertools.pairwise(sorted(boundaries))]


def _cap_gaps_between(candidate: Candidate, begin: float, end: float, gap: float) -> Candidate:
    """Limit the gaps between consecutive events from `begin` to `end` to `gap` seconds.

    In the returned candidate, later events happen earlier by the time that is saved. For example,
    with `begin` 1, `end` 5 and `gap` 0.2, events at 1, 5 and 6 s move to 1, 1.2 and 2.2 s.
    """
    now, new_times = 0.0, {0.0: 0.0}
    for before, time in itertools.pairwise(sorted({0.0, *_event_times(candidate)})):
        wait = time - before
        now += min(wait, gap) if begin <= before and time <= end else wait
        new_times[time] = round(now, 6)
    faults = [
        replace(f, at_s=new_times[f.at_s], until_s=new_times[f.until_s]) for f in candidate.faults
    ]
    changed = replace(candidate, faults=tuple(faults))
    if candidate.operations is not None:
        return _with_operations(
            changed, [replace(o, at_s=new_times[o.at_s]) for o in candidate.operations]
        )
    limit = candidate.spec.time_limit_s - _last_event_time(candidate) + _last_event_time(changed)
    return replace(changed, spec=replace(candidate.spec, time_limit_s=round(limit, 3)))


def _event_times(candidate: Candidate) -> list[float]:
    """Return the times of the planned operations, and of the starts and ends of the faults."""
    faults = [time for fault in candidate.faults for time in (fault.at_s, fault.until_s)]
    return faults + [each.at_s for each in candidate.operations or ()]


def _last_event_time(candidate: Candidate) -> float:
    return max(_event_times(candidate), default=0.0)


# --- clients


def _with_fewer_clients(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Move one client's operations to another client wherever the run still fails."""
    candidate = _renumber_clients(trials, candidate)
    for one, other in itertools.permutations(reversed(_active_clients(candidate)), 2):
        if one in _active_clients(candidate) and other in _active_clients(candidate):
            attempt = _with_client_numbers(candidate, {one: other})
            candidate = attempt if trials.fails(attempt) else candidate
    return _renumber_clients(trials, candidate)


def _merge_clients(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Move all operations to a few clients if possible, since each client slows a run down."""
    for count in MERGED_CLIENT_COUNTS:
        if _min_clients(candidate.spec) <= count < candidate.spec.concurrency:
            attempt = _with_client_numbers(
                candidate, {client: client % count for client in _active_clients(candidate)}
            )
            attempt = replace(attempt, spec=replace(attempt.spec, concurrency=count))
            if trials.fails(attempt):
                return attempt
    return candidate


def _renumber_clients(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Give the clients the lowest numbers with which the run still fails.

    A client's number determines its host, its timeout, and whether it stays with a partitioned
    primary, so several numberings are tried.
    """
    clients = _active_clients(candidate)
    ways = _client_numberings(len(clients), candidate.spec.concurrency)
    for numbers in itertools.islice(ways, MAX_CLIENT_NUMBERINGS):
        attempt = _with_client_numbers(candidate, dict(zip(clients, numbers, strict=True)))
        count = max(_min_clients(candidate.spec), max(numbers, default=0) + 1)
        attempt = replace(attempt, spec=replace(attempt.spec, concurrency=count))
        if attempt == candidate or trials.fails(attempt):
            return attempt
    return candidate


def _client_numberings(clients: int, limit: int) -> Iterator[Sequence[int]]:
    """Yield the ways to give the clients numbers below `limit`, lowest numbers first.

    Two clients and a limit of 3 give (0, 1), (1, 0), (0, 2), (1, 2), (2, 0), (2, 1).
    """
    for highest in range(max(0, clients - 1), limit):
        for numbers in itertools.permutations(range(highest + 1), clients):
            if highest in numbers or not clients:
                yield numbers


def _min_clients(spec: Spec) -> int:
    """Return the minimum number of clients that a spec allows.

    `--clients stubborn` needs clients that stay with the old primary and clients that switch.
    """
    return 3 if spec.clients == "stubborn" else 1


def _active_clients(candidate: Candidate) -> list[int]:
    return sorted({each.client for each in candidate.operations or ()})


def _with_client_numbers(candidate: Candidate, numbers: Mapping[int, int]) -> Candidate:
    """Return a candidate with renumbered clients."""
    return replace(
        candidate,
        operations=tuple(
            replace(each, client=numbers.get(each.client, each.client))
            for each in candidate.operations or ()
        ),
    )


# --- nodes


def _with_one_shard(
    trials: CandidateRunner, candidate: Candidate, shards: Sequence[Shard]
) -> Candidate:
    """Keep only one shard, with its nodes renamed to n1, n2, and so on, if the run still fails.

    If no single shard fails, try two shards.
    """
    if SHARDS_OPTION not in candidate.spec.options:
        return candidate
    options = {name: text for name, text in candidate.spec.options.items() if name != SHARDS_OPTION}
    for shard in shards:
        first = node_names(len(shard.nodes))
        names = {**dict(zip(shard.nodes, first, strict=True)), shard.name: shards[0].name}
        attempt = _with_nodes(candidate, len(first), names, options=options)
        if trials.fails(attempt):
            return attempt
    two = replace(
        candidate.spec,
        options={**options, SHARDS_OPTION: "2"},
        nodes=candidate.spec.node_count * 2 // 3,
    )
    attempt = replace(candidate, spec=two)
    return attempt if len(shards) > 2 and trials.fails(attempt) else candidate


def _with_fewer_nodes(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Return the failing candidate with the fewest nodes.

    Nodes are removed from the end, so this also tries giving the lowest names to the nodes that the
    faults mention. For example, if the faults mention only n5, each number of nodes is tried first
    with the faults unchanged, and then with n5 renamed to n1.
    """
    names = node_names(candidate.spec.node_count)
    mentioned = [
        name for name in names if re.search(rf"\b{name}\b", _faults_to_json(candidate.faults))
    ]
    to_lowest_names = dict(zip(mentioned, names, strict=False))
    for count in range(1, len(names)):
        for renamed in (
            ({}, to_lowest_names) if tuple(mentioned) != tuple(names[: len(mentioned)]) else ({},)
        ):
            attempt = _with_nodes(candidate, count, renamed)
            if trials.fails(attempt):
                return attempt
    return candidate


def _with_nodes(
    candidate: Candidate, count: int, names: Mapping[str, str], **changes: Any
) -> Candidate:
    """Return a candidate with `count` nodes.

    Args:
        names: The new name of each node or shard to rename.
        changes: New values for other fields of the spec.
    """
    spec, faults, operations = candidate.spec, candidate.faults, candidate.operations
    if names:
        pattern = re.compile(rf"\b({'|'.join(names)})\b")
        renamed = pattern.sub(lambda match: names[match[1]], _faults_to_json(faults))
        faults = msgspec.json.decode(renamed, type=tuple[PlannedFault, ...])
        if operations is not None:
            operations = tuple(
                replace(each, node=names.get(each.node or "", each.node)) for each in operations
            )
    world = None if spec.world is None else replace(spec.world, drawn=())
    return Candidate(replace(spec, nodes=count, world=world, **changes), faults, operations)


def _faults_to_json(faults: Sequence[PlannedFault]) -> str:
    return json.dumps(msgspec.to_builtins(faults))


# --- settings


def _with_defaults(trials: CandidateRunner, candidate: Candidate) -> Candidate:
    """Reset the settings that do not matter to their defaults."""
    if candidate.operations is not None:
        candidate = replace(candidate, spec=_reset_fields(candidate.spec, GENERATOR_FIELDS))
    non_default = [n for n in _non_default_settings(candidate.spec) if not _is_promise(n, trials)]

    def candidate_with(remaining: Sequence[str]) -> Candidate:
        removed = [name for name in non_default if name not in remaining]
        options = {n: text for n, text in candidate.spec.options.items() if f"--{n}" not in removed}
        return replace(
            candidate, spec=_reset_fields(replace(candidate.spec, options=options), removed)
        )

    return candidate_with(
        ddmin(non_default, lambda remaining: trials.fails(candidate_with(remaining)))
    )


def _is_promise(setting: str, trials: CandidateRunner) -> bool:
    """Return whether a setting is part of what the failure has broken.

    Without WAIT, a lost write is still a violation, but an ordinary one. If the target's design
    already allows the failure, no trial can show which options the user relied on.
    """
    if trials.wanted.type.rank == "crash":
        return False
    check = CHECKS.get(trials.wanted.claim)
    is_own_limit = check is not None and any(each.field == setting for each in check.limits)
    keeps_options = trials.by_design or trials.wanted.claim in OUTAGE_CHECKS
    return setting in PROMISE_FIELDS or is_own_limit or (setting.startswith("--") and keeps_options)


def _non_default_settings(spec: Spec) -> Iterator[str]:
    """Yield the names of non-default spec fields, and of all target options prefixed with `--`."""
    defaults = Spec()
    yield from (name for name in OPTIONAL_FIELDS if getattr(spec, name) != getattr(defaults, name))
    yield from (f"--{name}" for name in spec.options)


def _reset_fields(spec: Spec, names: Sequence[str]) -> Spec:
    """Return a spec in which the named fields have their default values."""
    defaults = Spec()
    changes = {name: getattr(defaults, name) for name in names if not name.startswith("--")}
    # Without a stored simulator configuration (`world`), the nemesis `all` would generate a new
    # one.
    if "world" in changes:
        changes["nemesis"] = NONE
    return replace(spec, **changes)
