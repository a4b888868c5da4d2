"""Decides the replies that a replay could not explain.

A history is linearizable only if the history of each key is (Herlihy & Wing 1990). So each key is
searched alone, or together with the keys that multi-key commands link it to. A reply that no order
explains is wrong, unless an order exists without one acknowledged write, which is then lost.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.checkers.budget import BudgetShare
from harness.checkers.linearizability.outcome import Budget, KeyOutcome
from harness.history.columns import OPEN
from harness.plugins.applications.checking.budget import STEP_SHARE
from harness.plugins.applications.checking.loss_effects import LostWrite
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.pipelines import search_linearization
from harness.redis.command_table import KEY_LISTINGS
from harness.redis.history.recorded_commands import command_of

# One of many hypotheses, such as the loss of one write, is only worth a short search.
FULL_SEARCH, SHORT_SEARCH = Budget(), Budget(configurations=5_000)
MIN_SEGMENT_OPS: Final = 64  # The minimum number of operations that are searched together.
# To explain a reply by one acknowledged write that never took effect, try at most this many writes.
MAX_DROPPED_CANDIDATES: Final = 64
# Limits the work of finding a single lost write in a long history: the number of writes tried is at
# most about this value divided by the number of all writes.
DROPPED_BUDGET_OPS: Final = 20_000
# How many later operations are used to test whether a reply to KEYS, SCAN or RANDOMKEY was correct.
OPS_AFTER_LISTING: Final = 8
# The maximum number of key groups that are searched for a proof that writes were lost.
MAX_REFUTED_GROUPS: Final = 20


class SearchViolations(msgspec.Struct):
    """The violations that the searches found in a history.

    Attributes:
        lost: The lost writes that a server answered.
        wrong: The operations with a wrong reply that no lost write explains.
        stale: The stale reads that a replaced primary served.
        undecided: The keys of each search that exceeded its budget.
        searched: The number of configurations that the searches visited.
        measured: Whether positions prove the loss of some writes in `lost`.
    """

    lost: list[LostWrite] = []
    wrong: list[AppOperation] = []
    stale: list[AppOperation] = []
    undecided: list[frozenset[bytes]] = []
    searched: int = 0
    measured: bool = False

    @property
    def count(self) -> int:
        """The number of violations, plus the searches that exceeded their budget."""
        return len(self.lost) + len(self.wrong) + len(self.stale) + len(self.undecided)


class _Segment(NamedTuple):
    """A part of a key group's history, with the model state at its start."""

    operations: list[AppOperation]
    state: Any


def connected_key_components(
    operations: Sequence[AppOperation], suspects: Iterable[bytes], model: ServerModel
) -> Iterator[tuple[frozenset[bytes], list[AppOperation]]]:
    """Yield (keys, operations) for each group of linked keys that contains a key of `suspects`.

    Keys are linked if an operation needs them to be checked together. Each group's operations are
    restricted to its keys, and are in order of invocation.
    """
    # A union-find forest over the keys.
    parent: dict[bytes, bytes] = {}

    def root(key: bytes) -> bytes:
        while (next_key := parent.setdefault(key, key)) != key:
            parent[key] = key = parent[next_key]
        return key

    for op in operations:
        if len(op.keys) > 1 and not op.whole:
            named = model.linked_key_groups(op.f, op.value, known=op.known)
            for linked in [tuple(op.keys)] if op.is_scripted else named:
                for key in linked[1:]:
                    parent[root(key)] = root(linked[0])
    wanted = {root(key) for key in suspects}
    members: dict[bytes, set[bytes]] = {group: {group} for group in wanted}
    for key in list(parent):
        if root(key) in wanted:
            members[root(key)].add(key)
    by_group: dict[bytes, list[AppOperation]] = {group: [] for group in wanted}
    for op in operations:
        for group in wanted if op.whole else wanted.intersection(map(root, op.keys)):
            by_group[group].append(op)
    for group, keys in members.items():
        yield frozenset(keys), [*_restrict_to_keys(by_group[group], frozenset(keys), model)]


def bound_by_flushes(
    operations: Sequence[AppOperation], suspects: Sequence[AppOperation], model: ServerModel
) -> list[AppOperation]:
    """Return copies of the first suspect, each with keys that must agree on the time of a flush.

    Separate searches could place one flush differently for each key, or skip an unanswered flush
    for only some keys. The suspects' keys are joined with one other key at a time, because a search
    of all keys is exponential in the number of concurrent writes.
    """
    if not (by_flush := _keys_constraining_flushes(operations)):
        return []
    groups = connected_key_components(operations, {k for op in suspects for k in op.keys}, model)
    searched = {key for keys, _ in groups for key in keys}
    first = min(suspects, key=lambda op: op.ret)
    return [
        replace(first, keys=suspected | {key})
        for keys in by_flush
        if (suspected := frozenset(keys & searched))
        for key in sorted(keys - suspected) or [min(suspected)]
    ]


def _keys_constraining_flushes(operations: Sequence[AppOperation]) -> list[set[bytes]]:
    """Return for each flush the keys whose operations can show when, or whether, it ran."""
    keys: dict[AppOperation, set[bytes]] = {}
    earlier: list[AppOperation] = []
    flushes: list[AppOperation] = []
    for op in operations:
        flushes = [each for each in flushes if min(each.ret, each.closed) > op.call]
        for flush in flushes:
            keys[flush] |= op.keys
        if op.whole:
            earlier = [each for each in earlier if min(each.ret, each.closed) > op.call]
            before = earlier if op.known else (o for o in operations if o.call < op.call)
            keys[op] = {key for each in before for key in each.keys}
            flushes.append(op)
        earlier.append(op)
    return list(keys.values())


def _restrict_to_keys(
    operations: Iterable[AppOperation], keys: frozenset[bytes], model: ServerModel
) -> Iterator[AppOperation]:
    for op in operations:
        if op.whole or (op.keys and op.keys <= keys):
            yield op
        elif not op.keys.isdisjoint(keys):
            subset = model.restrict_to_keys(op.f, op.value, keys, known=op.known)
            if subset:
                yield replace(op, f=subset[0], value=subset[1], keys=op.keys & keys)


class Search:
    """Searches each key group for a linearization, and collects the violations in `found`."""

    def __init__(self, model: ServerModel) -> None:
        self.found = SearchViolations()
        self._model = model
        # The invocation indices of the operations whose replies the replay could not explain.
        self._unexplained: frozenset[int] = frozenset()
        # The searches of `_maybe_unexecuted` are optional, and must not leave others undecided.
        self._probes: BudgetShare | None = None

    def check(
        self,
        operations: Sequence[AppOperation],
        unexplained: Sequence[AppOperation],
        unknown: Collection[bytes],
        max_operations: int = OPEN,
    ) -> None:
        """Search each key group that has an unexplained reply, and add its violations to `found`.

        Args:
            operations: The operations on one database, in order of invocation.
            unexplained: The operations whose replies a replay could not explain.
            unknown: The keys whose initial value is unknown.
            max_operations: A group with more operations is undecided, without a search.
        """
        self._unexplained = frozenset(op.call for op in unexplained)
        self._probes = self._model.budget.share(STEP_SHARE)
        group_of: dict[bytes, frozenset[bytes]] = {}
        invalid_groups: set[frozenset[bytes]] = set()
        for keys, subset in connected_key_components(
            operations, {k for d in unexplained for k in d.keys}, self._model
        ):
            group_of |= dict.fromkeys(keys, keys)
            if len(subset) > max_operations:
                self.found.undecided.append(keys)
                invalid_groups.add(keys)
            elif not self._check_group(keys, subset, unknown):
                invalid_groups.add(keys)
        joined: set[frozenset[bytes]] = set()
        indexes: dict[bytes | None, list[int]] = defaultdict(list)  # by key; None has the flushes
        for i, op in enumerate(operations):
            for key in (None,) if op.whole else op.keys:
                indexes[key].append(i)
        for suspect in unexplained:  # Key groups that are each valid alone may be invalid together.
            groups = {group_of[key] for key in suspect.keys}
            together = frozenset().union(*groups)
            if len(groups) > 1 and not groups & invalid_groups and together not in joined:
                joined.add(together)
                used = sorted({i for key in (None, *together) for i in indexes[key]})
                subset = [*_restrict_to_keys((operations[i] for i in used), together, self._model)]
                if not self._check_group(together, subset, unknown):
                    invalid_groups |= groups

    def refutes(
        self,
        operations: Sequence[AppOperation],
        unexplained: Sequence[AppOperation],
        unknown: Collection[bytes],
    ) -> bool | None:
        """Return whether some key group with an unexplained reply provably has no valid order.

        Returns None if the searches exceed their budget. The groups with the fewest operations are
        tried first.
        """
        groups = connected_key_components(
            operations, {k for d in unexplained for k in d.keys}, self._model
        )
        found: bool | None = False
        for keys, subset in sorted(groups, key=lambda group: len(group[1]))[:MAX_REFUTED_GROUPS]:
            first = min(op.ret for op in unexplained if not keys.isdisjoint(op.keys))
            state = self._initial_state(keys, unknown)
            valid = self._has_order(subset, state, first)
            # The history is valid up to the first unexplained reply, but later replies may still
            # contradict every order.
            if valid is True:
                valid = self._has_order(subset, state, OPEN - 1)
            if valid is False:
                return True
            found = None if valid is None else found
        return found

    def _has_order(self, operations: Sequence[AppOperation], state: Any, until: int) -> bool | None:
        """Return whether some order explains the replies up to history index `until`; None if
        undecided."""
        checker = _SegmentChecker(self._model, self.found, state, list(operations), 0)
        return checker.is_linearizable_until(until)

    def _initial_state(self, keys: frozenset[bytes], unknown: Collection[bytes]) -> Any:
        """Return the model state of `keys` before the first operation: absent or unknown."""
        keyspace = self._model.keyspace(keys.intersection(unknown))
        return self._model.state_of({key: keyspace.copy(key) for key in keys}, ((), ()))

    def _check_group(
        self, keys: frozenset[bytes], operations: Sequence[AppOperation], unknown: Collection[bytes]
    ) -> bool:
        """Check a key group, and return whether that found no violation and was decided."""
        before = self.found.count
        state = self._initial_state(keys, unknown)
        segments: list[_Segment] = []
        for segment in self._split_into_segments(keys, operations, state):
            segments.append(segment)
            if not self._check_segment(keys, segment):
                break
        if self.found.count == before and (joined := self._join_dependent(segments)):
            self._check_segment(keys, joined)
        return self.found.count == before

    def _check_segment(self, keys: frozenset[bytes], segment: _Segment) -> bool:
        """Check a segment, and return whether the search was decided."""
        operations, state = segment
        first = min((op.ret for op in operations if op.call in self._unexplained), default=0)
        is_decided = _SegmentChecker(
            self._model, self.found, state, [*operations], first - 1
        ).check()
        if not is_decided:
            self.found.undecided.append(keys)
        return is_decided

    def _join_dependent(self, segments: Sequence[_Segment]) -> _Segment | None:
        """Join the valid segments that may rely on the same unanswered write; None if none do.

        For example, two unanswered `SET k x` are both carried over a segment that reads x, because
        neither is necessary on its own. Together they still explain only two such segments.
        """

        def needs(segment: _Segment, writes: Collection[AppOperation]) -> bool:
            others = [op for op in segment.operations if op not in writes]
            return len(others) < len(segment.operations) and not self._has_order(
                others, segment.state, OPEN - 1
            )

        used: set[AppOperation] = set()  # an earlier segment may have executed these writes
        first = last = -1
        for at, segment in enumerate(segments):
            later = segments[at + 1].operations if at + 1 < len(segments) else ()
            carried = {op for op in later if not op.known}.intersection(segment.operations)
            if needs(segment, used | carried):
                first = at if first < 0 else first
                last = at if needs(segment, used) else last
                used |= carried
        if last < 0:
            return None
        joined = (op for each in segments[first : last + 1] for op in each.operations)
        return _Segment(list(dict.fromkeys(joined)), segments[first].state)

    def _split_into_segments(
        self, keys: frozenset[bytes], operations: Sequence[AppOperation], state: Any
    ) -> Iterator[_Segment]:
        """Yield segments of a history that can be checked separately, each with its initial state.

        A segment ends at an operation that overlaps no other and determines the value of all keys,
        but never between a WATCH and its EXEC. Unanswered operations are carried over to the next
        segment, because they may take effect until the server closes their connection.
        """
        exec_at = {n: op.call for op in operations if op.f == "exec" for n in op.value.watches}
        unanswered: list[AppOperation] = []
        segment: list[AppOperation] = []
        # The history index of the latest reply so far, or of the EXEC that an open WATCH belongs
        # to.
        last = -1
        for i, op in enumerate(operations):
            segment.append(op)
            if not op.known:
                unanswered.append(op)
                continue
            alone = last < op.call and (i + 1 == len(operations) or operations[i + 1].call > op.ret)
            last = max(last, op.ret)
            if op.value.name == "WATCH":
                last = max(last, exec_at.get(op.value.watch_number, -1))
            if len(segment) > MIN_SEGMENT_OPS + len(unanswered) and alone:
                fixed = self._model.state_determined_by(op.f, op.value, keys)
                if fixed is not None:
                    yield _Segment(segment, state)
                    unanswered = [each for each in unanswered if each.closed > op.call]
                    unanswered = self._maybe_unexecuted(unanswered, segment, state)
                    segment, state = [*unanswered], fixed
        yield _Segment(segment, state)

    def _maybe_unexecuted(
        self, unanswered: list[AppOperation], segment: list[AppOperation], state: Any
    ) -> list[AppOperation]:
        """Return the unanswered operations that may still take effect after a part of a history.

        An operation is excluded only if that part, `segment`, provably has no valid order without
        it.
        """

        def is_valid_without(*omitted: AppOperation) -> bool | None:
            others = [op for op in segment if op not in omitted]
            return _SegmentChecker(
                self._model, SearchViolations(), state, others, 0
            ).is_linearizable_until(OPEN - 1, self._probes)

        if not unanswered or is_valid_without(*unanswered) or not is_valid_without():
            return unanswered
        return [op for op in unanswered if is_valid_without(op) is not False]


class _SegmentChecker:
    """Checks one segment of a history, starting from a given model state.

    At a reply that no order explains, the checker searches for a lost write and continues without
    it.
    """

    def __init__(
        self,
        model: ServerModel,
        found: SearchViolations,
        state: Any,
        operations: list[AppOperation],
        explained: int,
    ) -> None:
        """Prepare to check `operations`, starting from `state`.

        Args:
            model: The model of the server.
            found: Receives the violations, and counts the configurations.
            state: The model state at the start of the segment.
            operations: The operations of the segment.
            explained: The history index up to which some order is known to explain all replies.
        """
        self._model = model
        self._found = found
        self._state = state
        self._operations = operations
        self._explained_until = explained

    def check(self) -> bool:
        """Check the operations; return whether the search reached a verdict within its budget."""
        while True:
            outcome = self._search_order(self._state, self._operations, FULL_SEARCH)
            if outcome.valid is not False:
                return outcome.valid is True
            suspect = self._first_unexplained_operation()
            if suspect is None and outcome.stuck >= 0:
                # The violation is proven, and no order got past this reply.
                suspect = sorted(self._operations, key=lambda op: op.call)[outcome.stuck]
            if suspect is None or not suspect.known:
                return False
            if self._is_listing_error(suspect):
                self._operations.remove(suspect)
                self._found.wrong.append(suspect)
            elif not self._explain_by_dropped_write(suspect):
                self._found.wrong.append(suspect)
                return True

    def _is_listing_error(self, suspect: AppOperation) -> bool:
        """Return whether a key listing, such as KEYS, is wrong about a key although no data was
        lost.

        That is the case if the next operations on the key are valid once the listing is ignored.
        """
        if suspect.value.name != "EXISTS" or command_of(suspect.pair).name not in KEY_LISTINGS:
            return False
        later = sorted(
            op.ret
            for op in self._operations
            if op.known and op.call > suspect.ret and not op.keys.isdisjoint(suspect.keys)
        )
        others = [op for op in self._operations if op is not suspect]
        until = later[min(len(later), OPS_AFTER_LISTING) - 1] if later else 0
        return (
            bool(later)
            and self._search_order(self._state, others, SHORT_SEARCH, until).valid is True
        )

    def is_linearizable_until(self, until: int, share: BudgetShare | None = None) -> bool | None:
        """Return whether an order explains all replies up to history index `until`; None if
        undecided."""
        return self._search_order(self._state, self._operations, FULL_SEARCH, until, share).valid

    def _search_order(
        self,
        state: Any,
        operations: Iterable[AppOperation],
        budget: Budget,
        until: int = OPEN - 1,
        share: BudgetShare | None = None,
    ) -> KeyOutcome:
        """Search for an order that explains the replies up to history index `until`."""
        _, outcome = search_linearization(
            self._model,
            state,
            (op for op in operations if op.call < until),
            until,
            budget,
            share=share,
        )
        self._found.searched += outcome.configurations
        return outcome

    def _first_unexplained_operation(self) -> AppOperation | None:
        """Return the first operation whose reply no order explains; None if the budget runs out."""
        completed = sorted((op for op in self._operations if op.known), key=lambda op: op.ret)
        low = bisect_right(completed, self._explained_until, key=lambda op: op.ret)
        # Galloping binary search. The operations as a whole are known to have no valid order, so
        # the last reply is an upper bound.
        high, ahead = len(completed) - 1, 1
        while low < high:
            middle = min((low + high) // 2, low + ahead - 1)
            valid = self._search_order(
                self._state, self._operations, FULL_SEARCH, completed[middle].ret
            ).valid
            if valid is None:
                return None
            low, high = (low, middle) if valid is False else (middle + 1, high)
            ahead *= 2
        self._explained_until = completed[high].ret - 1
        return completed[high]

    def _explain_by_dropped_write(self, suspect: AppOperation) -> bool:
        """Explain a reply by a single write that was acknowledged but never executed."""
        completed = [
            op for op in self._operations if op.known and op.ret <= suspect.ret and op.f != "read"
        ]
        completed = [op for op in completed if op.value.name != "WATCH"]
        completed.sort(key=lambda op: -op.ret)
        for op in (
            completed[: min(MAX_DROPPED_CANDIDATES, 1 + DROPPED_BUDGET_OPS // len(completed))]
            if completed
            else ()
        ):
            others = [each for each in self._operations if each is not op]
            if (
                op is not suspect
                and self._search_order(self._state, others, SHORT_SEARCH, suspect.ret).valid is True
            ):
                self._found.lost.append(LostWrite(op, suspect))
                self._operations = others
                return True
        return False
