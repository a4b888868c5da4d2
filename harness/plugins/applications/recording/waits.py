"""Determines which writes a WAIT or WAITAOF left unconfirmed, for `--write-concern`.

A successful WAIT confirms all earlier writes on its connection. A write is *unconfirmed* only if
the application requested its confirmation, with a WAIT in the same pipeline or directly afterwards,
and did not receive it. In every other case the write's own reply is the acknowledgement, so
omitting WAIT or requesting fewer replicas never makes a loss acceptable.

With `wait=2`, for example:

    SET a 1; WAIT 2 100 -> 1                     unconfirmed
    SET a 1; WAIT 2 100 -> 1; WAIT 2 100 -> 2    confirmed
    SET a 1; WAIT 1 100 -> 1                     weaker: acknowledged by its reply
    SET a 1                                      unwaited: acknowledged by its reply

A WAIT in a transaction or script does not block and does not cover the writes around it, so it is
ignored.
"""

import math
from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Literal, NamedTuple, Protocol

from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.client import WriteConcern
from harness.plugins.applications.history.wait_outcomes import UNCONFIRMED, UNWAITED, WaitOutcomes
from harness.redis.resp import Command, decode

WAIT_COMMANDS: Final = frozenset({b"WAIT", b"WAITAOF"})
# A WAIT that falls short applies to the writes that were answered at most this long before it was
# sent. In a connection pool, earlier writes probably belong to callers that did not wait.
MAX_WAIT_DELAY_NS: Final = 250_000_000
Outcome = Literal["confirmed", "unconfirmed", "weaker", "unwaited"]
_WORST_TO_BEST: Final = None, "unconfirmed", "weaker", "confirmed"


class Operation(Protocol):
    """The fields of a `records.RecordedOperation` that this module uses."""

    connection: int
    node: str
    at: int
    called: int
    returned: int
    writes: bool
    heard: bool
    wait_mark: str | None

    @property
    def type(self) -> str: ...


class _Wait(NamedTuple):
    """A WAIT or WAITAOF.

    Attributes:
        omitted_writes: The reply times, in order, of the verified writes since the connection's
            previous WAIT that the history does not store.
    """

    op: Operation
    args: Command
    reply: bytes | None
    omitted_writes: Sequence[int]


class WaitLog:
    """The WAIT and WAITAOF commands of a recording.

    Attributes:
        omitted_writes: By connection, the reply times of the writes since its last WAIT that the
            history omits.
    """

    def __init__(self) -> None:
        self.omitted_writes: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))
        self._waits: defaultdict[int, list[_Wait]] = defaultdict(list)

    def add(self, op: Operation, args: Command, reply: bytes | None) -> None:
        """Record a WAIT or WAITAOF that was sent outside a transaction."""
        omitted = self.omitted_writes.pop(op.connection, ())
        self._waits[op.connection].append(_Wait(op, args, reply, omitted))

    def mark_unconfirmed(
        self,
        concern: WriteConcern,
        operations: Iterable[Operation],
        primaries: Sequence[tuple[int, str, str | None]],
        since: Callable[[int], int],
    ) -> WaitOutcomes:
        """Set `wait_mark` on the unconfirmed and unwaited writes, and count writes by outcome.

        Args:
            concern: The acknowledgements that a write requires.
            operations: The operations that the history stores.
            primaries: The changes of primary, as (history time in ns, shard, new primary).
            since: Converts a time of the recorder's clock to history time.
        """
        # A command may be stored as several operations, which share their file offset.
        writes: defaultdict[int, dict[int, list[Operation]]] = defaultdict(dict)
        for op in operations:
            if op.writes and op.type == "ok":
                writes[op.connection].setdefault(op.at, []).append(op)
        returns = list(_returning_primaries(primaries))

        def was_replaced(first: Operation, last: Operation) -> bool:
            begin, end = since(first.called), since(last.returned) + PROMOTION_DETECTION_DELAY_NS
            return any(node == first.node and begin < time < end for time, node in returns)

        counts = Counter[str](unwaited=sum(map(len, self.omitted_writes.values())))
        for connection in writes.keys() | self._waits.keys():
            waits = self._waits.get(connection, [])
            offsets = [wait.op.at for wait in waits]
            # The writes before each WAIT, and finally the writes after the last WAIT.
            batches: list[list[list[Operation]]] = [[] for _ in range(len(waits) + 1)]
            for at, parts in writes[connection].items():
                batches[bisect_left(offsets, at)].append(parts)
            omitted = [*(wait.omitted_writes for wait in waits), ()]
            sizes = [len(batch) + len(times) for batch, times in zip(batches, omitted, strict=True)]
            outcomes = _batch_outcomes(concern, waits, sizes, was_replaced)
            for i, outcome, sent in [(-1, UNWAITED, 0), *outcomes]:
                # The WAIT came too late for the writes that were answered before this time.
                earliest = sent - MAX_WAIT_DELAY_NS if outcome == UNCONFIRMED else -math.inf
                too_early = bisect_left(omitted[i], earliest)
                counts[UNWAITED] += too_early
                counts[outcome] += len(omitted[i]) - too_early
                for parts in batches[i]:
                    mark = UNWAITED if parts[0].returned < earliest else outcome
                    counts[mark] += 1
                    for op in parts if mark in (UNCONFIRMED, UNWAITED) else ():
                        op.wait_mark = mark
        return WaitOutcomes(**counts)


def _batch_outcomes(
    concern: WriteConcern,
    waits: Sequence[_Wait],
    sizes: Sequence[int],
    was_replaced: Callable[[Operation, Operation], bool],
) -> Iterator[tuple[int, Outcome, int]]:
    """Yield (index of a WAIT, outcome of the writes before it, time), from last to first.

    The time is when the first WAIT that fell short after these writes was sent.

    The WAITs between two writes are attempts to confirm the earlier write. The best result
    counts. The WAIT of a later write confirms the earlier write too, unless the node was replaced
    as primary in between, which discards its unreplicated writes.

    Args:
        sizes: The number of writes between each WAIT and the previous WAIT.
        was_replaced: Returns whether the node was demoted and promoted again between two WAITs.
    """
    next_confirmation: Operation | None = None
    sent = 0
    attempts: Outcome | None = None  # the outcome of the WAITs before the next write
    following: Outcome = "unwaited"  # the outcome of the next write
    for i in reversed(range(len(waits))):
        result = _result_of(waits[i], concern)
        if result == "confirmed":
            next_confirmation = waits[i].op
        elif result == "unconfirmed":
            sent = waits[i].op.called
        attempts = max(attempts, result, key=_WORST_TO_BEST.index)
        if not sizes[i]:
            continue
        following = attempts or following
        if next_confirmation is not None and not was_replaced(waits[i].op, next_confirmation):
            following = "confirmed"
        yield i, following, sent
        attempts = None


def _result_of(wait: _Wait, concern: WriteConcern) -> Outcome | None:
    """Return what a WAIT or WAITAOF reported; None if it says nothing about the concern."""
    is_aof, numbers = wait.args[0].upper() == b"WAITAOF", wait.args[1:]
    if len(numbers) != 2 + is_aof or not all(map(_is_count, numbers)):
        return None
    reached = decode(wait.reply) if wait.reply is not None and wait.op.heard else None
    reached = reached if is_aof else [0, reached]
    requested = [0, *map(int, numbers[:-1])][-2:]

    def reaches(local: int, replicas: int) -> bool:
        match reached:
            case [int(files), int(copies)]:
                return files >= local and copies >= replicas
        return False

    # A replica that has a write in its AOF also has it in memory, so WAITAOF can stand in for WAIT.
    if (is_aof or concern.local is None) and reaches(concern.local or 0, concern.replicas):
        return "confirmed"
    if concern.local is None and is_aof:
        if not requested[1]:
            return None
        requested[0] = 0
    elif concern.local is not None and not is_aof:
        return None
    return "weaker" if reaches(*requested) else "unconfirmed"


def _is_count(arg: bytes) -> bool:
    return arg.isdigit() and len(arg) < 20


def _returning_primaries(
    primaries: Iterable[tuple[int, str, str | None]],
) -> Iterator[tuple[int, str]]:
    """Yield (time, node) for each promotion of a node that has been a primary before."""
    current: dict[str, str] = {}
    former: set[str] = set()
    for time, shard, node in primaries:
        if node is not None and node != current.get(shard):
            if node in former:
                yield time, node
            current[shard] = node
            former.add(node)
