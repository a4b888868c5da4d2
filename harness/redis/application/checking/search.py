"""Decides the replies that a replay could not explain, and finds lost acknowledged writes.

A history is linearizable only if the history of each key is (Herlihy & Wing 1990). So each key is
searched alone, or together with the keys that multi-key commands link it to. If no order explains a
reply, the database may have rolled back: an earlier state plus the operations since the rollback
explain the reply, and the writes in between are lost. A loss is proved, not inferred from a nearby
failover: no valid order exists with the writes, and a valid order exists without exactly these
writes.

For example, `INCR x` returns 1 and then 2, and a later `GET x` returns 1. The state after the first
INCR explains the read, so the second INCR is lost. No earlier state would explain a reply of 7, so
that would be reported as a wrong reply.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.checkers.linearizability.outcome import Budget, Outcome
from harness.history.columns import OPEN
from harness.history.recorded_commands import command_of
from harness.redis.application.checking.execution import execute_and_check
from harness.redis.application.checking.loss_effects import (
    KeyLoss,
    LostWrite,
    effective_lost_writes,
    visible_losses,
)
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation
from harness.redis.application.checking.pipelines import search_linearization
from harness.redis.application.checking.rollback import Explains, Rollback
from harness.redis.command_table import KEY_LISTINGS

BUDGET: Final = Budget(configurations=200_000, bytes=1 << 28)
# The search budget for histories with scripts, which is smaller because they are slow to model.
SCRIPT_BUDGET: Final = Budget(configurations=20_000, bytes=1 << 28)
# The budget for testing one hypothesis, such as a candidate rollback point.
SHORT_BUDGET: Final = Budget(configurations=5_000, bytes=1 << 26)
# The budget of all searches together, which takes about a minute.
MAX_CONFIGURATIONS: Final = 400_000
# The search budget for determining which unanswered operations must have been executed.
MAX_PROBED_CONFIGURATIONS: Final = 50_000
# After a failover lost writes, a reply that still does not fit gets a linearizability search only
# if its keys have at most this many operations.
MAX_OPS_AFTER_LOSS: Final = 200
# The maximum number of unanswered operations whose subsets are enumerated, which takes exponential
# time.
MAX_UNANSWERED: Final = 3
MIN_SEGMENT_OPS: Final = 64  # The minimum number of operations that are searched together.
# To explain a reply by one acknowledged write that never took effect, try at most this many writes.
MAX_DROPPED_CANDIDATES: Final = 64
# Limits the work of finding a single lost write in a long history: the number of writes tried is at
# most about this value divided by the number of all writes.
DROPPED_BUDGET_OPS: Final = 20_000
# A failover may have happened wherever replies begin to come from another node. At most this many
# of the most recent such changes are tried.
MAX_FAILOVER_CANDIDATES: Final = 4
# How many later operations are used to test whether a reply to KEYS, SCAN or RANDOMKEY was correct.
OPS_AFTER_LISTING: Final = 8
# The maximum number of key groups that are searched for a proof that writes were lost.
MAX_REFUTED_GROUPS: Final = 20
# Guesses for the number of operations that a node has executed since it restarted.
OPS_SINCE_RESTART: Final = (1, 2, 3, 4, 6, 8, 16, 32)
# Given the completed operations and an operation with an unexplained reply, yields guesses for the
# operations that followed a rollback.
Suffixes = Callable[[Sequence[AppOperation], AppOperation], Iterator[list[AppOperation]]]


class SearchViolations(msgspec.Struct):
    """The violations that the searches found in a history.

    Attributes:
        lost: The lost acknowledged writes.
        wrong: The operations with a wrong reply that no lost write explains.
        stale: The stale reads that a replaced primary served.
        undecided: The keys of each search that exceeded its budget.
        searched: The number of configurations that the searches visited.
    """

    lost: list[LostWrite] = []
    wrong: list[AppOperation] = []
    stale: list[AppOperation] = []
    undecided: list[frozenset[bytes]] = []
    searched: int = 0

    @property
    def count(self) -> int:
        """The number of violations, plus the searches that exceeded their budget."""
        return len(self.lost) + len(self.wrong) + len(self.stale) + len(self.undecided)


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
        # The searches of `_maybe_unexecuted` are charged to this separate, smaller budget, so that
        # they cannot use up the main budget and leave other searches undecided.
        self._probes = SearchViolations(searched=MAX_CONFIGURATIONS - MAX_PROBED_CONFIGURATIONS)

    def check(
        self,
        operations: Sequence[AppOperation],
        unexplained: Sequence[AppOperation],
        unknown: Collection[bytes],
    ) -> None:
        """Search each key group that has an unexplained reply, and add its violations to `found`.

        Args:
            operations: The operations on one database, in order of invocation.
            unexplained: The operations whose replies a replay could not explain.
            unknown: The keys whose initial value is unknown.
        """
        self._unexplained = frozenset(op.call for op in unexplained)
        group_of: dict[bytes, frozenset[bytes]] = {}
        invalid_groups: set[frozenset[bytes]] = set()
        for keys, subset in connected_key_components(
            operations, {k for d in unexplained for k in d.keys}, self._model
        ):
            group_of |= dict.fromkeys(keys, keys)
            if not self._check_group(keys, subset, unknown):
                invalid_groups.add(keys)
        joined: set[frozenset[bytes]] = set()
        for suspect in unexplained:  # Key groups that are each valid alone may be invalid together.
            groups = {group_of[key] for key in suspect.keys}
            together = frozenset().union(*groups)
            if len(groups) > 1 and not groups & invalid_groups and together not in joined:
                joined.add(together)
                self._check_group(
                    together, [*_restrict_to_keys(operations, together, self._model)], unknown
                )

    def check_after_losses(
        self,
        operations: Sequence[AppOperation],
        unexplained: Sequence[AppOperation],
        unknown: Collection[bytes],
    ) -> None:
        """Check the replies that a failover's lost writes do not explain.

        Only keys with few operations are searched. A reply that seems wrong counts as undecided,
        because more writes may be lost than were found.
        """
        searchable, previous_count = [], len(self.found.wrong)
        suspect_keys = {key for suspect in unexplained for key in suspect.keys}
        indices_by_key: dict[bytes, list[int]] = {key: [] for key in suspect_keys}
        for index, op in enumerate(operations):
            for key in suspect_keys.intersection(op.keys):
                indices_by_key[key].append(index)
        for suspect in unexplained:
            if (
                len(
                    {
                        index
                        for key in suspect.keys
                        for index in indices_by_key[key][: MAX_OPS_AFTER_LOSS + 1]
                    }
                )
                <= MAX_OPS_AFTER_LOSS
            ):
                searchable.append(suspect)
            else:
                self.found.undecided.append(suspect.keys)
        self.check(operations, searchable, unknown)
        self.found.undecided += [op.keys for op in self.found.wrong[previous_count:]]
        del self.found.wrong[previous_count:]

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
        valid: bool | None = False
        for subset in _variants_with_unanswered_ops([op for op in operations if op.call < until]):
            valid = _SegmentChecker(
                self._model, self.found, state, subset, 0
            ).is_linearizable_until(until)
            if valid is not False:
                break
        return valid

    def _initial_state(self, keys: frozenset[bytes], unknown: Collection[bytes]) -> Any:
        """Return the model state of `keys` before the first operation: absent or unknown."""
        keyspace = self._model.keyspace(keys.intersection(unknown))
        return self._model.state_of({key: keyspace.copy(key) for key in keys}, ((), ()))

    def _check_group(
        self, keys: frozenset[bytes], operations: Sequence[AppOperation], unknown: Collection[bytes]
    ) -> bool:
        """Check a key group, and return whether that found no violation and was decided."""
        before = self.found.count
        self._check_segments(keys, operations, self._initial_state(keys, unknown))
        return self.found.count == before

    def _check_segments(
        self, keys: frozenset[bytes], operations: Sequence[AppOperation], state: Any
    ) -> None:
        for subset, initial in self._split_into_segments(keys, operations, state):
            explained = (
                min((op.ret for op in subset if op.call in self._unexplained), default=0) - 1
            )
            if not _SegmentChecker(self._model, self.found, initial, subset, explained).check():
                self.found.undecided.append(keys)
                return

    def _split_into_segments(
        self, keys: frozenset[bytes], operations: Sequence[AppOperation], state: Any
    ) -> Iterator[tuple[list[AppOperation], Any]]:
        """Yield segments of a history that can be checked separately, each with its initial state.

        A segment ends at an operation that overlaps no other and determines the value of all keys,
        but never between a WATCH and its EXEC. Unanswered operations are carried over to the next
        segment, because they may take effect at any later time.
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
                    yield segment, state
                    unanswered = self._maybe_unexecuted(unanswered, segment, state)
                    segment, state = [*unanswered], fixed
        yield segment, state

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
                self._model, self._probes, state, others, 0
            ).is_linearizable_until(OPEN - 1)

        if not unanswered or is_valid_without(*unanswered) or not is_valid_without():
            return unanswered
        return [op for op in unanswered if is_valid_without(op) is not False]


class _LatestRollback(NamedTuple):
    """The most recent rollback of the data, retained so that later replies can revise its extent.

    Attributes:
        rollback: The resumable search for the state to which the data was rolled back.
        left: The operations that did not precede the rollback.
        known: The number of lost writes that had been found before the rollback.
        nodes: The old primaries.
    """

    rollback: Rollback
    left: list[AppOperation]
    known: int
    nodes: set[str]


class _SegmentChecker:
    """Checks one segment of a history, starting from a given model state.

    At a reply that no order explains, the checker searches for lost writes and continues without
    them.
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
            found: Receives the violations, and accounts for the search budget.
            state: The model state at the start of the segment.
            operations: The operations of the segment.
            explained: The history index up to which some order is known to explain all replies.
        """
        self._model = model
        self._found = found
        self._state = state
        self._operations = operations
        self._explained_until = explained
        self._replaced_primaries: set[str] = set()
        self._latest_rollback: _LatestRollback | None = None

    def check(self) -> bool:
        """Check the operations; return whether the search reached a verdict within its budget."""
        while True:
            outcome = self._search_order(self._state, self._operations, BUDGET)
            if outcome.valid is not False:
                return outcome.valid is True
            suspect = self._first_unexplained_operation()
            if suspect is None:
                return False
            # A stale primary served the operation, so it is a stale read or a lost write.
            if suspect.node in self._replaced_primaries:
                self._operations.remove(suspect)
                if suspect.is_read:
                    self._found.stale.append(suspect)
                else:
                    self._found.lost.append(LostWrite(suspect, suspect))
            elif self._is_listing_error(suspect):
                self._operations.remove(suspect)
                self._found.wrong.append(suspect)
            elif not (
                self._explain_by_returning_primary(suspect)
                or self._explain_by_longer_rollback(suspect)
                or self._explain_by_rollback(suspect, _suffixes_since_failover)
                or self._explain_by_dropped_write(suspect)
                or self._explain_by_rollback(suspect, _suffixes_since_restart)
            ):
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
            and self._search_order(self._state, others, SHORT_BUDGET, until).valid is True
        )

    def is_linearizable_until(self, until: int) -> bool | None:
        """Return whether an order explains all replies up to history index `until`; None if
        undecided."""
        scripted = any(op.is_scripted for op in self._operations)
        budget = SCRIPT_BUDGET if scripted else BUDGET
        return self._search_order(self._state, self._operations, budget, until).valid

    def _search_order(
        self, state: Any, operations: Iterable[AppOperation], budget: Budget, until: int = OPEN - 1
    ) -> Outcome:
        """Search for an order that explains the replies up to history index `until`."""
        left = min(budget.configurations, MAX_CONFIGURATIONS - self._found.searched)
        if left <= 0:
            return Outcome(None, "configurations")
        _, outcome = search_linearization(
            self._model,
            state,
            (op for op in operations if op.call < until),
            until,
            replace(budget, configurations=left),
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
                self._state, self._operations, BUDGET, completed[middle].ret
            ).valid
            if valid is None:
                return None
            low, high = (low, middle) if valid is False else (middle + 1, high)
            ahead *= 2
        self._explained_until = completed[high].ret - 1
        return completed[high]

    # --- finding lost writes

    def _explain_by_rollback(self, suspect: AppOperation, guess_suffixes: Suffixes) -> bool:
        """Try to explain a reply by a rollback to an earlier state; return whether that succeeded.

        Args:
            suspect: The operation with the unexplained reply.
            guess_suffixes: Yields guesses for the operations that were executed after the rollback.
        """
        completed = [op for op in self._operations if op.known and op.ret <= suspect.ret]
        unanswered = [op for op in self._operations if not op.known and op.call < suspect.ret]
        in_flight = [op for op in self._operations if op.known and op.call < suspect.ret < op.ret]
        for new in guess_suffixes(completed, suspect):
            later = set(map(id, new))
            old = [op for op in completed if id(op) not in later]
            nodes = {op.node for op in new}
            new += [op for op in in_flight if op.node in nodes]
            before = [*old, *unanswered, *(op for op in in_flight if op.node not in nodes)]
            order = self._search_order(self._state, before, BUDGET, suspect.ret)
            if order.valid is not True:
                continue
            by_call = sorted(before, key=lambda op: op.call)
            done = [by_call[i] for i in order.order if not by_call[i].is_read]
            rollback = Rollback(self._model, done, self._state)
            explained = rollback.explains(
                new, unanswered, suspect.ret, self._make_order_test(suspect)
            )
            if explained and any(map(_is_write, rollback.lost)):
                begins = min(op.ret for op in new)
                self._replaced_primaries |= {op.node for op in old if op.ret > begins}
                preceding = set(map(id, old))
                left = [op for op in self._operations if id(op) not in preceding]
                old_nodes = {op.node for op in old}
                self._latest_rollback = _LatestRollback(
                    rollback, left, len(self._found.lost), old_nodes - nodes
                )
                self._continue_after_loss(
                    suspect if id(suspect) in later else min(new, key=lambda op: op.ret)
                )
                return True
        return False

    def _explain_by_longer_rollback(self, suspect: AppOperation) -> bool:
        """Try to explain a reply by assuming that the most recent rollback lost more writes."""
        if self._latest_rollback is None:
            return False
        new = [op for op in self._operations if op.known and op.call < suspect.ret]
        unknown = [
            op for op in self._latest_rollback.left if not op.known and op.call < suspect.ret
        ]
        found = self._latest_rollback.rollback.explains(
            new, unknown, suspect.ret, self._make_order_test(suspect)
        )
        if found:
            self._continue_after_loss(suspect)
        return found

    def _explain_by_returning_primary(self, suspect: AppOperation) -> bool:
        """Explain a reply by an old primary that became the primary again and still has all its
        data.

        The writes of the intermediate primary are then lost, instead of the writes of the old
        primary. Returns whether this explains the reply.
        """
        if self._latest_rollback is None or suspect.node not in self._latest_rollback.nodes:
            return False
        rollback, _, known, _ = self._latest_rollback
        new = [op for op in self._operations if op.known and op.node == suspect.node]
        if not self._make_order_test(suspect)(
            rollback.before, [op for op in new if op.call < suspect.ret]
        ):
            return False
        between = [op for op in self._operations if op.known and op.node != suspect.node]
        lost = [LostWrite(op, suspect) for op in between if _is_write(op)]
        if not lost:
            return False
        self._found.lost[known:] = lost
        self._state, self._operations, self._latest_rollback = rollback.before, new, None
        return True

    def _make_order_test(self, suspect: AppOperation) -> Explains:
        """Return a function that tests whether operations have a valid order from a given state.

        The function checks the replies up to and including the reply of `suspect`.
        """
        return lambda state, subset: (
            self._search_order(state, subset, SHORT_BUDGET, suspect.ret).valid is True
        )

    def _continue_after_loss(self, suspect: AppOperation) -> None:
        """Report the writes that the latest rollback lost, and continue from the rolled-back state.

        `suspect` is the operation that revealed the loss.
        """
        assert self._latest_rollback is not None
        rollback, left, known, _ = self._latest_rollback
        revealing_reads = {each.write.call: each.shown for each in self._found.lost[known:]}
        self._found.lost[known:] = [
            LostWrite(op, reader, losses)
            for op, all_losses in self._effective_losses(rollback.lost)
            if (
                losses := visible_losses(
                    all_losses, reader := revealing_reads.get(op.call, suspect)
                )
            )
        ]
        # No acknowledged write was lost, but a read saw a write that then vanished. Report that as
        # a wrong reply.
        if len(self._found.lost) == known:
            self._found.wrong.append(suspect)
        self._state = rollback.state
        retained = set(map(id, rollback.retained))
        self._operations = [op for op in left if id(op) not in retained]

    def _effective_losses(
        self, lost: Sequence[AppOperation]
    ) -> list[tuple[AppOperation, dict[bytes, KeyLoss]]]:
        """Return the lost acknowledged writes that had a lasting effect, with the keys that they
        affect.

        `lost` must be in order of execution.
        """
        assert self._latest_rollback is not None
        keyspace = self._model.keyspace()
        self._model.load(keyspace, self._latest_rollback.rollback.state, ())
        return effective_lost_writes(
            self._model, keyspace, lambda op: execute_and_check(keyspace, op), lost
        )

    def _explain_by_dropped_write(self, suspect: AppOperation) -> bool:
        """Explain a reply by a single write that was acknowledged but never executed."""
        completed = [
            op for op in self._operations if op.known and op.ret <= suspect.ret and _is_write(op)
        ]
        completed.sort(key=lambda op: -op.ret)
        for op in (
            completed[: min(MAX_DROPPED_CANDIDATES, 1 + DROPPED_BUDGET_OPS // len(completed))]
            if completed
            else ()
        ):
            others = [each for each in self._operations if each is not op]
            if (
                op is not suspect
                and self._search_order(self._state, others, SHORT_BUDGET, suspect.ret).valid is True
            ):
                self._found.lost.append(LostWrite(op, suspect))
                self._operations = others
                return True
        return False


def _variants_with_unanswered_ops(
    operations: Sequence[AppOperation],
) -> Iterator[list[AppOperation]]:
    """Yield variants of the history, one for each subset of the unanswered operations sent to an
    old primary.

    Such an operation took effect before the new primary's first reply, or never. Leaving it
    open-ended would multiply the size of the search.
    """
    others: list[AppOperation] = []
    bounded: list[AppOperation] = []
    known = [op for op in operations if op.known and not op.whole]
    for op in operations:
        later = (o.ret for o in known if o.call > op.call and o.node != op.node)
        end = OPEN if op.known else min(later, default=OPEN)
        if end < OPEN and len(bounded) < MAX_UNANSWERED:
            bounded.append(replace(op, ret=end))
        else:
            others.append(op)
    for count in range(len(bounded) + 1):
        for subset in combinations(bounded, count):
            yield sorted([*others, *subset], key=lambda op: op.call)


def _is_write(op: AppOperation) -> bool:
    return not op.is_read and op.value.name != "WATCH"


def _suffixes_since_failover(
    completed: Sequence[AppOperation], suspect: AppOperation
) -> Iterator[list[AppOperation]]:
    """Yield guesses for the operations that followed a failover.

    Each guess consists of one node's operations since it took over from another node. The node that
    served `suspect` is tried first.
    """
    by_return = sorted(completed, key=lambda op: op.ret)
    begins = [i for i in range(1, len(completed)) if by_return[i].node != by_return[i - 1].node]
    for first in sorted(
        begins[-MAX_FAILOVER_CANDIDATES:], key=lambda i: by_return[i].node != suspect.node
    ):
        node = by_return[first].node
        yield [op for op in by_return[first:] if op.node == node]


def _suffixes_since_restart(
    completed: Sequence[AppOperation], suspect: AppOperation
) -> Iterator[list[AppOperation]]:
    """Yield guesses for the operations that followed a restart: ever longer suffixes of the
    history."""
    by_return = sorted(completed, key=lambda op: op.ret)
    for count in OPS_SINCE_RESTART:
        if count < len(by_return):
            yield by_return[-count:]
