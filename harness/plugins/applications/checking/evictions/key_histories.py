"""The operations on each key, which bound when the key vanished and which writes it held."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from harness.history.columns import OPEN
from harness.plugins.applications.checking.execution import overwritten_keys
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.eviction_marks import marked, marks_of


class KeyHistories:
    """The operations of one branch, in order of invocation: `all` of them, and `by_key`."""

    def __init__(self, model: ServerModel, operations: Iterable[AppOperation]) -> None:
        self.all = sorted(operations, key=lambda op: op.call)
        self.by_key: dict[bytes, list[AppOperation]] = defaultdict(list)
        self._model = model
        self._conflicts: dict[bytes, list[int]] = {}
        self._has_flush = any(op.whole for op in self.all)
        for op in self.all:
            for key in op.keys:
                self.by_key[key].append(op)

    def lifetime(self, key: bytes, shown: AppOperation, absent_at: int = -1) -> list[AppOperation]:
        """Return the operations from the creation or replacement of a key until `shown`.

        `absent_at` is the invocation index of an operation that left the key absent.
        """
        history, found, has_write = self.by_key[key], [], False
        for at in reversed(range(bisect_left(history, shown.ret, key=lambda op: op.call))):
            op = history[at]
            is_later = op.connection == shown.connection and op.call >= shown.call
            if is_later or op.call == absent_at:
                continue
            if has_write and op.ret < absent_at:
                break
            found.append(op)
            if op.writes and op.ret < shown.call:
                has_write = True
                if key in marks_of(op.value).evicted or key in overwritten_keys(self._model, op):
                    break
        return found[::-1]

    def since_last_seen(
        self, key: bytes, lifetime: Sequence[AppOperation], shown: AppOperation
    ) -> Sequence[AppOperation]:
        """Return the end of a key's lifetime, from the last operation that found the key intact."""
        seen = None
        for at, op in enumerate(lifetime):
            if op.ret > shown.call:
                break
            absent = self._model.keyspace(op.keys - {key})
            if not absent.execute(op.f, marked(op.value, None), True):
                seen = at
            elif absent.lifetime(key):
                if seen is not None:
                    break  # this write, such as SADD, may have recreated the key unnoticed
                seen = at
        return lifetime[seen:]

    def is_sequential(self, key: bytes, since: int = -1, until: int = OPEN) -> bool:
        """Return whether the operations on a key have only one order, apart from reads.

        Only the operations invoked between the history indexes `since` and `until` count.
        """
        if key not in self._conflicts:
            self._conflicts[key] = list(self._conflicting_calls(key))
        calls = self._conflicts[key]
        return not self._has_flush and bisect_left(calls, since) == bisect_left(calls, until)

    def is_certain_before(self, key: bytes, op: AppOperation) -> bool:
        """Return whether every order gives a key the same contents before an operation."""
        first = self.lifetime(key, op)[:1]
        is_replaced = first and key in overwritten_keys(self._model, first[0])
        return self.is_sequential(key, first[0].call if is_replaced else -1, op.ret)

    def _conflicting_calls(self, key: bytes) -> Iterator[int]:
        returned = written = -1
        for op in self.by_key[key]:
            is_separable = op.value.name.upper() in ("DEL", "MSET", "UNLINK")
            joins_keys = op.writes and len(op.keys) > 1 and not is_separable
            if joins_keys or op.call < (returned if op.writes else written):
                yield op.call
            returned = max(returned, op.ret)
            written = max(written, op.ret) if op.writes else written


def deletes_several_keys(op: AppOperation) -> bool:
    return len(op.keys) > 1 and op.value.name.upper() in ("DEL", "UNLINK")
