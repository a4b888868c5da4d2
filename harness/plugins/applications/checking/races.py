"""Finds the keys that pipelines tie together, so that the full check gets all of them or none.

The streaming check proves one order for the keys that it verifies, and the full check may choose
another order for the other keys. The two orders can contradict a pipeline. For example:

    connection 1   SET a 1    SET b 1
    connection 2   GET b: 1   GET a: nil

Each key alone is linearizable, but the server has reordered one of the two pipelines.

Such a contradiction is a cycle, and real time alone has no cycles. So each key on the cycle has a
*race*: two operations from different connections overlap, one of them writes, and a pipeline is in
flight. A key without a race can be checked alone.
"""

from typing import Final

# Stands for the connection if the latest operations on a key came from several and overlapped.
_SEVERAL: Final = -1
# An operation that takes longer than this may count as racing with the forgotten operations.
MEMORY_NS: Final = 1_000_000_000
MIN_REMEMBERED_KEYS: Final = 4_096


class Races:
    """Detects the races in one database. Operations must be added in the order of their replies.

    Attributes:
        keys: The keys that have, or may have, a race.
    """

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        # By key: the connection and the time of its latest reply, and the time of a write's.
        self._latest: dict[bytes, tuple[int, int, int]] = {}
        self._max_keys = MIN_REMEMBERED_KEYS
        self._forgotten_ns = -1

    def add(
        self,
        key: bytes,
        connection: int,
        called: int,
        returned: int,
        writes: bool,
        pipelined_ns: int,
    ) -> None:
        """Note an answered operation. `pipelined_ns` is when a pipeline was last in flight."""
        latest = self._latest.get(key)
        if latest is None:
            written = self._forgotten_ns
            if called <= written and called <= pipelined_ns:
                self.keys.add(key)
            if len(self._latest) >= self._max_keys:
                self._forget_until(returned - MEMORY_NS)
        else:
            other, used, written = latest
            if called <= used and other != connection:
                connection = _SEVERAL
                if called <= pipelined_ns and (writes or called <= written):
                    self.keys.add(key)
        self._latest[key] = connection, returned, returned if writes else written

    def _forget_until(self, time_ns: int) -> None:
        kept = {key: each for key, each in self._latest.items() if each[1] > time_ns}
        if len(kept) < len(self._latest):
            self._latest, self._forgotten_ns = kept, time_ns
        self._max_keys = 2 * len(kept) + MIN_REMEMBERED_KEYS
