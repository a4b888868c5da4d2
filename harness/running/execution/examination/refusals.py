"""Recognizes the replies by which the nodes of a sharded store refuse the keys of other nodes."""

import math
from collections.abc import Callable, Collection, Hashable
from functools import cached_property
from typing import NamedTuple

from harness.account.faults import Faults
from harness.checkers.coverage import error_pattern
from harness.checkers.health.hangs import TIMEOUT
from harness.history.operations import Op, is_client_error
from harness.history.recorded import Recorded


class _Access(NamedTuple):
    """The reads or the writes of one key at one node. A key's replica may serve only reads."""

    node: str | None
    key: Hashable
    is_read: bool


class Refusals:
    """The errors that nodes returned before the first fault, only for keys that they never served.

    Workloads move on to new keys, so such an error also excuses keys that were first used later.
    """

    def __init__(
        self, recorded: Recorded, key_of: Callable[[Op], Hashable], reads: Collection[str]
    ) -> None:
        self._recorded, self._key_of, self._reads = recorded, key_of, reads

    def excuses(self, op: Op, done: Op) -> bool:
        """Return whether a node refused a key that it need not serve, if another node serves it."""
        return (
            _is_error_reply(done)
            and error_pattern(done.error or "") in self._patterns
            and self._access(op, done) not in self._served
        )

    def _access(self, op: Op, done: Op) -> _Access:
        return _Access(done.node, self._key_of(op), op.f in self._reads)

    @cached_property
    def _served(self) -> set[_Access]:
        return {self._access(p.invoke, p.outcome) for p in self._recorded.table.succeeded()}

    @cached_property
    def _patterns(self) -> set[str]:
        first_fault = min((each.began for each in Faults.of(self._recorded)), default=math.inf)
        refusals, failures = set[str](), set[str]()
        for pair in self._recorded.table.where(lambda p: p.type != "ok"):
            if (done := pair.done) and done.time < first_fault and _is_error_reply(done):
                is_own = self._access(pair.invoke, done) in self._served
                (failures if is_own else refusals).add(error_pattern(done.error or ""))
        return refusals - failures


def _is_error_reply(done: Op) -> bool:
    return done.type != "ok" and is_reply(done)


def is_reply(done: Op) -> bool:
    """Return whether a completion came from a node, and not from a timeout or the client."""
    error = done.error or ""
    return done.node is not None and not TIMEOUT.search(error) and not is_client_error(error)
