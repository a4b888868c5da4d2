"""Steps of `shrink`: each leaves out a kind of thing while the violation stays.

What makes all later trials cheaper comes first: most operations and the time in which nothing
happens.
"""

from __future__ import annotations

import itertools
import json
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from harness.campaigns.shrinking.trials import Part, Ranked, Trials
from harness.environments.nodes import node_names
from harness.history.record import PlannedFault, PlannedOperation
from harness.spec import NONE, Spec
from harness.topology import Shard

T = TypeVar("T")

AFTER_S = 0.5  # from the last event of the plan to the end of the shortest run
GROWTH = 4  # the search goes on with so many times as many operations
A_SECOND = 100  # of virtual time takes as long as so many operations
GAPS_S = (0.01, 0.05, 0.2)  # between two events, where nothing needs more time
WORTH_S, WORTH = 0.1, 0.25  # a trial saves at least so much of a time, and this part of it
FEW = (4, 8)  # clients that are tried for all operations
NUMBERINGS = 12  # how many ways to number the clients are tried
SHARDS = "shards"  # the option of targets that may have several
# What a plan with operations leaves without an effect.
UNUSED = ("rate", "interval_s", "rest_s")
# What may matter, and has a default.
FIELDS = (
    "timeout_s", "clients", "value_size", "keys", "write_concern", "max_loss_s",
    "max_unavailable_s", "max_recovery_s", "max_p99_s", "require_ok", "require_faults",
    "beyond_tolerance", "world", "storm",
)  # fmt: skip


def smallest(trials: Trials, part: Part, shards: Sequence[Shard]) -> Part:
    """Return the smallest part that was found to fail; the given one does. `shards`: of the run."""
    if part.operations is None:
        return _of_drawn_operations(trials, part)
    part = _folded(trials, part)
    part = _with_needed_faults(trials, part)
    part = _of_one_shard(trials, part, shards)
    part = _with_fewer_nodes(trials, part)
    part = _with_fewer_operations(trials, part)
    part = _renumbered(trials, part)
    part = _sooner(trials, part)
    part = _with_needed_operations(trials, part)
    part = _with_fewer_clients(trials, part)
    part = _with_defaults(trials, part)
    part = _sooner(trials, part)
    return _with_needed_operations(trials, part)


def _of_drawn_operations(trials: Trials, part: Part) -> Part:
    """Return the smallest part of a run whose operations can't be repeated one by one."""
    part = _with_needed_faults(trials, part)
    part = _sooner(trials, part)
    ended = _ended(part)
    part = ended if trials.fails(ended) else part
    low, high = _least_clients(part.spec), part.spec.concurrency
    while low < high:
        middle = (low + high) // 2
        tried = replace(part, spec=replace(part.spec, concurrency=middle))
        if trials.fails(tried):
            part, high = tried, middle
        else:
            low = middle + 1
    return _with_defaults(trials, part)


def without(things: Sequence[T], fails: Callable[[Sequence[T]], bool]) -> Sequence[T]:
    """Return things of which none can be left out, while `fails`. The given ones fail. Many are
    left out at once first, as in ddmin (Zeller & Hildebrandt 2002), and the first ones first."""
    if not things or fails([]):
        return []
    size = math.ceil(len(things) / 2)
    while True:
        start, gone = 0, False
        while start < len(things):
            left = [*things[:start], *things[start + size :]]
            if left and fails(left):
                things, gone = left, True
            else:
                start += size
        if size == 1 and not gone:
            return things
        size = max(1, size // 2)


# --- operations and faults


def first_operations(trials: Trials, part: Part, found: Ranked) -> Part | None:
    """Return a part with few of the most relevant operations that fails; None if all of them do not
    suffice. What takes the least time is tried first."""
    ends = [found.end_s] if found.end_s is not None else _quiet(part)
    size, sizes = found.least, list[int]()
    growth = GROWTH if found.end_s is not None else GROWTH**2
    while not sizes or sizes[-1] < len(found.operations):
        sizes.append(size)
        size *= growth
    tries = sorted(itertools.product(ends, sizes), key=lambda its: its[0] * A_SECOND + its[1])
    for end, size in tries:
        faults = tuple(fault for fault in part.faults if fault.at_s <= end)
        some = [each for each in found.operations if each.at_s <= end][:size]
        tried = _of_operations(replace(part, faults=faults), some)
        if trials.fails(tried):
            return tried
    return None


def _quiet(part: Part) -> list[float]:
    """Return when all is over, and when the first faults are, if that is much earlier."""
    end, healed = part.spec.time_limit_s, 0.0
    for fault in part.faults:
        if 0 < healed <= fault.at_s:
            break
        healed = max(healed, fault.until_s)
    return [healed, end] if 0 < healed < end / 2 else [end]


def _with_fewer_operations(trials: Trials, part: Part) -> Part:
    """Use what a trial tells: its violation may need less than the one before. Then leave out the
    least relevant half of the operations, or a quarter."""
    found = trials.ranked(part)
    while part.operations and found is not None and found.end_s is not None:
        count = len(part.operations)
        smaller = first_operations(trials, part, found)
        if smaller is None or len(smaller.operations or ()) >= count:
            break
        part, found = smaller, trials.ranked(smaller)
    for share in (2, 4, 4):
        if part.operations and found is not None:
            kept = found.operations[: -max(1, len(part.operations) // share)]
            smaller = _of_operations(part, kept)
            if trials.fails(smaller):
                part, found = smaller, trials.ranked(smaller)
    return part


def _of_operations(part: Part, operations: Sequence[PlannedOperation]) -> Part:
    ordered = sorted(operations, key=lambda its: its.at_s)
    return _ended(replace(part, operations=tuple(ordered)))


def _with_needed_faults(trials: Trials, part: Part) -> Part:
    def less(faults: Sequence[PlannedFault]) -> Part:
        made = replace(part, faults=tuple(faults))
        return made if part.operations is None else _ended(made)

    return less(without(part.faults, lambda left: trials.fails(less(left))))


def _with_needed_operations(trials: Trials, part: Part) -> Part:
    found = trials.ranked(part)
    if found is None:
        return part

    def less(operations: Sequence[PlannedOperation]) -> Part:
        return _of_operations(part, operations)

    least_relevant_first = found.operations[::-1]
    if not trials.fails(less(least_relevant_first)):
        least_relevant_first = part.operations or ()
    return less(without(least_relevant_first, lambda left: trials.fails(less(left))))


# --- time


def _ended(part: Part) -> Part:
    """Return a part that ends soon after the last event of its plan."""
    limit = min(part.spec.time_limit_s, math.ceil(10 * (_end(part) + AFTER_S)) / 10)
    return replace(part, spec=replace(part.spec, time_limit_s=limit))


def _sooner(trials: Trials, part: Part) -> Part:
    """Shorten the times between the beginnings and ends of faults, the longest first."""
    for number in sorted(range(len(_times(part))), key=lambda n: -_times(part)[n][1]):
        begin, length = _times(part)[number]
        for gap in GAPS_S:
            tried = _squeezed(part, begin, begin + length, gap)
            saved = _end(part) - _end(tried)
            if saved > max(WORTH_S, WORTH * length) and trials.fails(tried):
                part = tried
                break
    return part


def _times(part: Part) -> list[tuple[float, float]]:
    """Return (begin, length) of the times between which faults begin or end."""
    marks = {0.0, _end(part), *_events(replace(part, operations=None))}
    return [(a, b - a) for a, b in itertools.pairwise(sorted(marks))]


def _squeezed(part: Part, begin: float, end: float, gap: float) -> Part:
    """Return a part in which nothing lets the next thing wait for longer than `gap` between two
    times. What comes later comes sooner."""
    now, moved = 0.0, {0.0: 0.0}
    for before, time in itertools.pairwise(sorted({0.0, *_events(part)})):
        waits = time - before
        now += min(waits, gap) if begin <= before and time <= end else waits
        moved[time] = round(now, 6)
    faults = [replace(f, at_s=moved[f.at_s], until_s=moved[f.until_s]) for f in part.faults]
    made = replace(part, faults=tuple(faults))
    if part.operations is not None:
        return _of_operations(made, [replace(o, at_s=moved[o.at_s]) for o in part.operations])
    limit = part.spec.time_limit_s - _end(part) + _end(made)
    return replace(made, spec=replace(part.spec, time_limit_s=round(limit, 3)))


def _events(part: Part) -> list[float]:
    """Return the times of all that the plan does."""
    faults = [time for fault in part.faults for time in (fault.at_s, fault.until_s)]
    return faults + [each.at_s for each in part.operations or ()]


def _end(part: Part) -> float:
    return max(_events(part), default=0.0)


# --- clients


def _with_fewer_clients(trials: Trials, part: Part) -> Part:
    part = _renumbered(trials, part)
    for one, other in itertools.permutations(reversed(_clients(part)), 2):
        if one in _clients(part) and other in _clients(part):
            tried = _as(part, {one: other})
            part = tried if trials.fails(tried) else part
    return _renumbered(trials, part)


def _folded(trials: Trials, part: Part) -> Part:
    """Have a few clients do what many did, if they can: each makes a trial take longer."""
    for count in FEW:
        if _least_clients(part.spec) <= count < part.spec.concurrency:
            tried = _as(part, {client: client % count for client in _clients(part)})
            tried = replace(tried, spec=replace(tried.spec, concurrency=count))
            if trials.fails(tried):
                return tried
    return part


def _renumbered(trials: Trials, part: Part) -> Part:
    """Give the clients the lowest numbers. A number decides on the host of a client, on its
    time-out, and on whether it stays with a primary that is cut off, so several ways are tried."""
    clients = _clients(part)
    ways = _numberings(len(clients), part.spec.concurrency)
    for numbers in itertools.islice(ways, NUMBERINGS):
        tried = _as(part, dict(zip(clients, numbers, strict=True)))
        count = max(_least_clients(part.spec), max(numbers, default=0) + 1)
        tried = replace(tried, spec=replace(tried.spec, concurrency=count))
        if tried == part or trials.fails(tried):
            return tried
    return part


def _numberings(clients: int, most: int) -> Iterator[Sequence[int]]:
    """Yield the ways to give clients numbers below `most`, those with low numbers first."""
    for highest in range(max(0, clients - 1), most):
        for numbers in itertools.permutations(range(highest + 1), clients):
            if highest in numbers or not clients:
                yield numbers


def _least_clients(spec: Spec) -> int:
    """Return how many clients a run must have: with `stubborn` some stay, others do not."""
    return 3 if spec.clients == "stubborn" else 1


def _clients(part: Part) -> list[int]:
    return sorted({each.client for each in part.operations or ()})


def _as(part: Part, numbers: Mapping[int, int]) -> Part:
    """Return a part in which clients have other numbers."""
    return replace(
        part,
        operations=tuple(
            replace(each, client=numbers.get(each.client, each.client))
            for each in part.operations or ()
        ),
    )


# --- nodes


def _of_one_shard(trials: Trials, part: Part, shards: Sequence[Shard]) -> Part:
    """Leave out all shards but one, whose nodes get the first names."""
    if SHARDS not in part.spec.options:
        return part
    options = {name: text for name, text in part.spec.options.items() if name != SHARDS}
    for shard in shards:
        first = node_names(len(shard.nodes))
        names = {**dict(zip(shard.nodes, first, strict=True)), shard.name: shards[0].name}
        tried = _of_nodes(part, len(first), names, options=options)
        if trials.fails(tried):
            return tried
    two = replace(part.spec, options={**options, SHARDS: "2"}, nodes=part.spec.node_count * 2 // 3)
    tried = replace(part, spec=two)
    return tried if len(shards) > 2 and trials.fails(tried) else part


def _with_fewer_nodes(trials: Trials, part: Part) -> Part:
    names = node_names(part.spec.node_count)
    named = [name for name in names if re.search(rf"\b{name}\b", _text(part.faults))]
    first = dict(zip(named, names, strict=False))
    for count in range(1, len(names)):
        for renamed in ({}, first) if tuple(named) != tuple(names[: len(named)]) else ({},):
            tried = _of_nodes(part, count, renamed)
            if trials.fails(tried):
                return tried
    return part


def _of_nodes(part: Part, count: int, names: Mapping[str, str], **changes: Any) -> Part:
    """Return a part with so many nodes. `names`: new ones of nodes and shards."""
    spec, faults, operations = part.spec, part.faults, part.operations
    if names:
        word = re.compile(rf"\b({'|'.join(names)})\b")
        renamed = word.sub(lambda found: names[found[1]], _text(faults))
        faults = msgspec.json.decode(renamed, type=tuple[PlannedFault, ...])
        if operations is not None:
            operations = tuple(
                replace(each, node=names.get(each.node or "", each.node)) for each in operations
            )
    world = None if spec.world is None else replace(spec.world, drawn=())
    return Part(replace(spec, nodes=count, world=world, **changes), faults, operations)


def _text(faults: Sequence[PlannedFault]) -> str:
    return json.dumps(msgspec.to_builtins(faults))


# --- settings


def _with_defaults(trials: Trials, part: Part) -> Part:
    """Give the settings their defaults where they do not matter."""
    if part.operations is not None:
        part = replace(part, spec=_default(part.spec, UNUSED))
    given = list(_given(part.spec))

    def less(left: Sequence[str]) -> Part:
        gone = [name for name in given if name not in left]
        options = {n: text for n, text in part.spec.options.items() if f"--{n}" not in gone}
        return replace(part, spec=_default(replace(part.spec, options=options), gone))

    return less(without(given, lambda left: trials.fails(less(left))))


def _given(spec: Spec) -> Iterator[str]:
    """Yield the fields that have no default value, and the options of the target after `--`."""
    usual = Spec()
    yield from (name for name in FIELDS if getattr(spec, name) != getattr(usual, name))
    yield from (f"--{name}" for name in spec.options)


def _default(spec: Spec, names: Sequence[str]) -> Spec:
    """Return a spec in which some fields have their defaults. The world is drawn for `all`."""
    usual = Spec()
    changes = {name: getattr(usual, name) for name in names if not name.startswith("--")}
    if "world" in changes:
        changes["nemesis"] = NONE
    return replace(spec, **changes)
