"""Adapters for workloads that were written before `Workload` was a base class."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

from harness.checkers.verdict import Checker, Verdict
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.workloads.base import Workload


@functools.cache
def adapt_workload(kind: type) -> type:
    """Return a subclass of `Workload` for a class with the methods of one, else the argument."""
    if Workload in kind.__mro__ or not (hasattr(kind, "generator") and hasattr(kind, "claims")):
        return kind
    first_release = hasattr(kind, "apply") and not hasattr(kind, "keys_of")
    bases = (_FirstRelease, kind, _Defaults) if first_release else (kind, _Defaults)
    same = {name: getattr(kind, name) for name in ("__module__", "__qualname__", "__doc__")}
    return type(kind.__name__, bases, same)


class _Defaults(Workload):
    append_action = "RPUSH"

    @property
    def independent_keys(self) -> bool:  # type: ignore[override]
        return hasattr(self, "used")


class _FirstRelease:
    """For a workload that adds its server keys to `keys` as it sends them, and whose checkers take
    only the history. It cannot be used with several shards."""

    keys: Any
    _reported = 0

    def keys_of(self, op: Op) -> Sequence[str]:
        """Return the keys that were added since the last call."""
        new = list(islice(self.keys, self._reported, None))
        self._reported += len(new)
        return new

    def claims(self) -> Mapping[str, Checker]:
        return {
            name: each if type(each).__module__.startswith("harness.") else _OfHistory(each)
            for name, each in super().claims().items()  # type: ignore[misc]
        }


class _OfHistory:
    """A claim of the user's own, which takes the history alone."""

    def __init__(self, checker: Any) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        found: Verdict = self._checker.check(recorded.history)
        return found
