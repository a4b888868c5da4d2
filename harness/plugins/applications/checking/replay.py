"""Replays an application's operations in the order of their replies.

That order respects real time, so the history is linearizable if the model returns the recorded
replies. A replay takes microseconds for each operation, whereas a search stores every state that it
has visited.

Most replies arrive in the order of execution, and positions correct most of the others
(`measured_order`). Where a reply does not fit, an operation in flight is
executed first (`lookahead`), or a short search reorders the last operations on the same keys
(`reordering`). For example, if `GET x` returns 1 while `SET x 1` is still in flight, the SET is
executed before the GET and skipped when its own reply arrives.

A reply that remains unexplained is not yet a violation: another order of much earlier operations
may explain it (see `search`).
"""

from collections.abc import Container, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.columns import OPEN
from harness.plugins.applications.checking.budget import STEP_SHARE
from harness.plugins.applications.checking.execution import UndoSpan, execute_and_check, try_execute
from harness.plugins.applications.checking.lookahead import Lookahead
from harness.plugins.applications.checking.measured_order import execute_in_measured_order
from harness.plugins.applications.checking.model import Keyspace, ServerModel
from harness.plugins.applications.checking.operations import AppOperation, listing_as_exists_read
from harness.plugins.applications.checking.reordering import Reordering
from harness.plugins.applications.checking.replay_state import ReplayState
from harness.plugins.applications.checking.unnamed_keys import UnnamedKeyTracker

# Executed operations are grouped into spans of this size. Each span begins with a savepoint, from
# which a search can try another order.
OPS_PER_SPAN: Final = 16
# Only this many recent batches of executed operations can still be reordered.
MAX_SPANS: Final = 32
# With a measured order, searches are rare. A span then has one operation for this many elements in
# its savepoint, so that copying large keys does not make the replay quadratic.
ELEMENTS_PER_OP: Final = 16
# Commands after which it is known whether a key exists.
COMMANDS_SHOWING_EXISTENCE: Final = frozenset(
    {"DECR", "DEL", "GET", "GETDEL", "GETSET", "HGETALL", "HLEN", "HSET", "INCR", "INCRBY", "LLEN",
     "LPUSH", "MSET", "RPUSH", "SADD", "SCARD", "SET", "SETEX", "SMEMBERS", "TYPE", "UNLINK"}
)  # fmt: skip


class Replay:
    """Replays the operations on one database.

    Attributes:
        unexplained: The operations whose replies the replay could not explain.
        listing_reads: A synthetic EXISTS for each key that a listing, such as KEYS, unexpectedly
            included or omitted, or that the replay had forgotten.
        miscounts: The DBSIZE operations with a wrong reply.
        later_miscounts: The miscounts after an unexplained reply, which may have the same cause.
        overtaken: The number of unanswered operations that were given up as never executed.
        late: The unanswered operations that the replay executed after the close of their
            connection. There is a copy for each key that was used between those two moments.
    """

    def __init__(
        self,
        model: ServerModel,
        keyspace: Keyspace,
        *,
        searches: bool = True,
        independent_keys: bool = False,
    ) -> None:
        """Prepare a replay that starts from the state in `keyspace`.

        Args:
            model: The model of the server.
            keyspace: The initial state, which the replay modifies.
            searches: Whether to run a short search for another order if a reply does not fit.
            independent_keys: Whether an operation may overtake its connection's operations on other
                keys.
        """
        self.unexplained: list[AppOperation] = []
        self.listing_reads: list[AppOperation] = []
        self.miscounts: list[AppOperation] = []
        self.later_miscounts: list[AppOperation] = []
        self.overtaken = 0
        self.late: list[AppOperation] = []
        # The keys that an unexplained reply made unknown, and the multi-key operations whose
        # replies went unchecked for that reason.
        self._forgotten: set[bytes] = set()
        self._unchecked: dict[int, AppOperation] = {}
        self._searches, self._has_positions = searches, False
        self._state = ReplayState(
            keyspace, model.budget.share(STEP_SHARE), independent_keys=independent_keys
        )
        self._lookahead = Lookahead(self._state)
        self._reordering = Reordering(model, self._state)
        self._unnamed = UnnamedKeyTracker(keyspace)
        # The keys whose existence may depend on the order of concurrent writes, each with the
        # history index of the last such write's reply.
        self._contended: dict[bytes, int] = {}
        # The keys that may have a TTL if concurrent writes ran in another order.
        self._contended_ttls: set[bytes] = set()
        self._final_order: list[AppOperation] = []

    def run(
        self,
        operations: Sequence[AppOperation],
        until: int = OPEN,
        executed: Container[int] | None = None,
    ) -> None:
        """Replay operations, given in order of invocation.

        If `until` is passed, the replay stops at that history index or at the first unexplained
        reply. An unanswered operation is executed only when a reply requires it, possibly too late.
        If `executed` is passed, no such operation follows one that began after the server closed
        its connection, and those with the given invocation indexes are executed before that close.
        """
        state = self._state
        closed = [] if executed is None else [op for op in operations if op.closed < OPEN]
        due = [op for op in closed if executed and op.call in executed]
        due.sort(key=lambda op: op.closed, reverse=True)
        self._has_positions = any(op.rank is not None for op in operations)
        state.start(operations)
        calls = iter(operations)
        following = next(calls, None)
        for op in sorted(
            (o for o in operations if o.known and o.ret <= until), key=_reply_position
        ):
            if self.unexplained and until < OPEN:
                return
            while following is not None and following.call < op.ret:
                self._on_invoke(following)
                self._unnamed.begin(following)  # may add keys, on which it is then in flight
                state.begin(following)
                if self._forgotten:
                    self._note_if_unchecked(following)
                following = next(calls, None)
            while due and due[-1].closed < op.call:
                self._lookahead.execute_unanswered(due.pop())
            if self._has_positions and op.call not in state.early:
                execute_in_measured_order(state, op)
            if op.call in state.early:
                state.early.discard(op.call)
                self._track_contended_keys(op, in_flight=state.is_contended(op.keys))
            else:
                self._on_reply(op)
                if not op.keys:
                    self._check_listing(op)
            if op.whole:  # The writes in flight may have preceded or followed the flush.
                self._contended.update(dict.fromkeys(state.in_flight, op.ret))
            self._unnamed.end(op)
            self._after_reply(op)
            state.end(op)
            if closed:
                self.overtaken += state.end_closed_before(op)
            self._end_full_span()
        if closed:
            self.late = list(_executed_after_close(self.order()))

    def _note_if_unchecked(self, op: AppOperation) -> None:
        """Leave a multi-key operation to the search if the replay has forgotten one of its keys.

        One unknown key can make the model accept a whole reply.
        """
        if len(op.keys) > 1 and op.keys & self._forgotten & self._state.keyspace.unknown:
            self._unchecked[op.call] = op
            self._forgotten |= op.keys

    def _end_full_span(self) -> None:
        spans, max_spans = self._state.spans, MAX_SPANS
        if len(spans[-1].done) < OPS_PER_SPAN:
            return
        if self._has_positions and (length := spans[-1].elements // ELEMENTS_PER_OP) > OPS_PER_SPAN:
            if len(spans[-1].done) < length:
                return
            max_spans = max(2, MAX_SPANS * OPS_PER_SPAN // length)
        spans.append(UndoSpan(self._state.keyspace))
        self._finalize(spans[:-max_spans])
        del spans[:-max_spans]

    def order(self) -> list[AppOperation]:
        """Return the executed operations in the order of their execution."""
        return [*self._final_order, *(op for span in self._state.spans for op in span.done)]

    @property
    def bound(self) -> list[AppOperation]:
        """The operations whose keys a search must check together, although their replies fit."""
        return [*self._reordering.bound, *self._unchecked.values(), *self.late]

    @property
    def written(self) -> set[bytes]:
        """The keys that have changed."""
        return self._state.keyspace.written

    def _on_reply(self, op: AppOperation) -> None:
        """Execute an operation whose reply has just arrived."""
        state, keyspace, reordering = self._state, self._state.keyspace, self._reordering
        state.save(op)
        in_flight = state.is_contended(op.keys)
        self._track_contended_keys(op, in_flight=in_flight)
        if in_flight or keyspace.maybe_expired_keys(op.keys, *op.value.times):
            correct = self._lookahead.explains(op)
        else:
            correct = execute_and_check(keyspace, op)
            state.add_unnamed_keys(op)
            if correct:
                state.spans[-1].done.append(op)
        correct = correct or reordering.move_earlier(op) or self._explain_by_evictions(op)
        if not (correct or (self._searches and reordering.search(op))):
            if op.is_scripted and not try_execute(keyspace, op):
                state.add_unnamed_keys(op)
            self.unexplained.append(op)
            reordering.note_unexplained(op)
            state.spans[-1].save(op.keys)
            # Make the keys unknown, so that one unexplained reply does not cause further
            # mismatches. The operations up to here can no longer be reordered.
            keyspace.forget(op.keys)
            self._forgotten |= op.keys
            for key in op.keys:
                for other in state.in_flight.get(key, {}).values():
                    if other is not op:
                        self._note_if_unchecked(other)
            state.spans[-1].done.append(op)
            self._finalize(state.spans)
            state.spans = [UndoSpan(keyspace)]

    def _track_contended_keys(self, op: AppOperation, *, in_flight: bool) -> None:
        """Track the keys whose existence may depend on the order of concurrent writes.

        The replay may have chosen the wrong order, so DBSIZE must accept such a key as present or
        absent. Tracking ends when an operation that overlaps no other shows whether the key exists.
        """
        for key in op.keys if in_flight or self._contended else ():
            last = self._contended.get(key, -1)
            if not op.is_read and (in_flight or op.call < last):
                self._contended[key] = max(op.ret, last)
                self._contended_ttls.update(self._state.keyspace.maybe_expired_keys([key], 0, None))
            elif (
                op.call > last >= 0
                and not in_flight
                and op.value.name.upper() in COMMANDS_SHOWING_EXISTENCE
            ):
                del self._contended[key]

    def _check_listing(self, listing: AppOperation) -> None:
        """Check a reply to KEYS, SCAN, RANDOMKEY or DBSIZE.

        Each key that is unexpectedly present or missing is checked as a synthetic EXISTS. So is
        each forgotten key, because the search sees a listing only in that form.
        """
        if listing.value.name == "DBSIZE":
            if not self._is_possible_count(listing):
                (self.later_miscounts if self.unexplained else self.miscounts).append(listing)
            return
        keyspace = self._state.keyspace
        for key, exists in keyspace.listing_mismatches(
            listing.value.args, listing.value.reply, sorted(self._forgotten & keyspace.unknown)
        ):
            if listing.call in self._state.in_flight.get(key, ()):
                continue  # A synthetic EXISTS for this key and listing is already in flight.
            if exists and self._unnamed.has_scripts_in_flight:
                # A script in flight may have created the key without declaring it.
                continue
            read = listing_as_exists_read(listing, key, exists=exists)
            self.listing_reads.append(read)
            self._state.mark_in_flight(read)
            self._on_reply(read)
            self._state.clear_in_flight(read)

    def _is_possible_count(self, listing: AppOperation) -> bool:
        """Return whether the reply to DBSIZE is possible."""
        last = [*self._final_order[-1:], *(op for span in self._state.spans for op in span.done)]
        concurrent = [op for op in last if op.ret > listing.call]
        # Accept any count if unidentified keys may be changing: a script is in flight, or all
        # remembered operations overlap the DBSIZE, so that older operations may overlap it too.
        if self._unnamed.has_scripts_in_flight or (last and len(concurrent) == len(last)):
            return True
        if self._state.flushes or any(op.whole for op in concurrent):
            return True
        unsure = set(self._contended).union(
            self._state.in_flight, *(op.keys for op in concurrent if not op.is_read)
        )
        # Reads do not show whether these keys have a TTL, or have expired but still count.
        unsure |= self._forgotten | self._contended_ttls
        count, keyspace = listing.value.reply, self._state.keyspace
        if type(count) is not int:
            return False
        if keyspace.is_possible_key_count(count, unsure):
            return True
        evicted, returned = self._key_count_error(listing)
        nearest = max(count - returned, min(count + evicted, len(keyspace.keys)))
        return keyspace.is_possible_key_count(nearest, unsure)

    def _explain_by_evictions(self, op: AppOperation) -> bool:
        """A hook that executes an operation if evictions explain its reply, and returns whether."""
        return False

    def _key_count_error(self, op: AppOperation) -> tuple[int, int]:
        """A hook that returns how far evictions can lower, and raise, the reply to DBSIZE."""
        return 0, 0

    def _on_invoke(self, op: AppOperation) -> None:
        """A hook that is called before each operation is put in flight."""

    def _after_reply(self, op: AppOperation) -> None:
        """A hook that is called after each reply, while its operation still counts as in flight."""

    def _finalize(self, spans: Sequence[UndoSpan]) -> None:
        """Record the order of the operations that no search will reorder any more."""
        self._final_order += (op for span in spans for op in span.done)


def _executed_after_close(order: Sequence[AppOperation]) -> Iterator[AppOperation]:
    """Yield the operations for `Replay.late`, whichever strategy has put them in this order."""
    last_call: dict[bytes, int] = {}
    last_flush = -1
    for op in order:
        if op.closed < OPEN:
            for key in last_call if op.whole else op.keys:
                if op.closed < max(last_flush, last_call.get(key, -1)):
                    yield replace(op, keys=frozenset([key]))
        if op.whole:
            last_flush = max(last_flush, op.call)
        for key in op.keys:
            last_call[key] = max(last_call.get(key, -1), op.call)


def _reply_position(op: AppOperation) -> int:
    return op.ret
