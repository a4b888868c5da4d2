"""What connections did, as invocations and completions in order of time.

There are too many to keep each as two operations, so these are made while they are taken.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Container, Iterator
from typing import Any, Final

from harness.history.application_events import VERIFIED
from harness.history.operations import Op
from harness.redis.application.recording.keys import Keys
from harness.redis.application.recording.performed import ANY, Performed
from harness.redis.application.recording.values import Values

CONNECTIONS_MAX: Final = 1_000_000  # `process % CONNECTIONS_MAX` is the connection


class Operations:
    """Operations of a history, without index. They can be taken again and again."""

    def __init__(
        self,
        performed: list[Performed],
        keys: Keys,
        values: Values,
        since: Callable[[int], int],
        ahead_ms: float,
        verified: Container[int] = (),
    ) -> None:
        """`verified`: the file positions of the operations that a streaming check verified."""
        self._verified = verified
        performed.sort(key=lambda each: (each.called, each.at))
        self._performed = performed
        self._keys = keys
        self._groups = keys.named_groups()
        self._values = values
        self._since = since
        self._ahead_ms = ahead_ms

    def __iter__(self) -> Iterator[Op]:
        ends: list[tuple[int, int, Performed, Op]] = []
        lanes = _Lanes()
        for number, made in enumerate(self._performed):
            while ends and ends[0][0] < made.called:
                yield self._ended(*heapq.heappop(ends)[2:], lanes)
            invoke = self._invoked(made, lanes.taken(made.connection))
            heapq.heappush(ends, (made.returned, number, made, invoke))
            yield invoke
        while ends:
            yield self._ended(*heapq.heappop(ends)[2:], lanes)

    def _invoked(self, made: Performed, process: int) -> Op:
        keys = self._keys
        changed = None
        if made.f == "other":
            changed = tuple(keys.word(key) for key in made.keys if keys.names[key][1] != ANY)
        group = keys.first(made.keys[0])
        words = self._values.filled(made.words, group, changed=changed is not None)
        value = [self._groups[group], [words, changed, self._ms(made.called), None]]
        # A read that was meant for a replica is one for this node.
        node = made.node if self._by_replica(made) else None
        return Op(0, self._since(made.called), "invoke", process, made.f, value, node=node)

    def _ended(self, made: Performed, invoke: Op, lanes: _Lanes) -> Op:
        assert isinstance(invoke.process, int)
        value: Any = invoke.value
        if made.type == "ok":
            group, (words, changed, called, _) = value
            reply = changed if made.f == "other" else made.reply
            value = [group, [words, reply, called, self._ms(made.returned) + 1]]
        if made.type != "info":
            lanes.free(made.connection, invoke.process)
        return Op(
            0, self._since(made.returned), made.type, invoke.process, made.f, value, made.error,
            made.node, "replica" if self._by_replica(made) else None,
            how=VERIFIED if made.at in self._verified else None if made.heard else "unheard",
        )  # fmt: skip

    def _by_replica(self, made: Performed) -> bool:
        """A verified read is linearizable, so it needs none of the allowances for replicas."""
        return made.by_replica and made.at not in self._verified

    def _ms(self, time: int) -> int:
        """Return the server's time, in Unix milliseconds."""
        return int(time / 1e6 + self._ahead_ms)


class _Lanes:
    """Numbers of processes, which tell the connection: it has as many as it has commands under way
    at a time, as the operations of one process don't overlap. One of unknown outcome never ends."""

    def __init__(self) -> None:
        self._free: dict[int, list[int]] = {}
        self._used: Counter[int] = Counter()  # by connection

    def taken(self, connection: int) -> int:
        free = self._free.setdefault(connection, [])
        if free:
            return heapq.heappop(free)
        self._used[connection] += 1
        return connection + CONNECTIONS_MAX * (self._used[connection] - 1)

    def free(self, connection: int, process: int) -> None:
        heapq.heappush(self._free[connection], process)
