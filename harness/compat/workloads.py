"""Adapters for workloads that were written before `Workload` was a base class."""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping, Sequence, Set
from itertools import islice
from typing import Any, Protocol, runtime_checkable

from msgspec.structs import replace

from harness.checkers.durability.ledger import Effect
from harness.checkers.verdict import Checker, Verdict
from harness.compat.forwarding import forwarded_members
from harness.history.operations import Op
from harness.history.recorded import Recorded
from harness.workloads.base import DELEGATE_BINDING, Workload


@functools.cache
def adapt_workload(kind: type) -> type:
    """Adapt a workload class of an earlier release to `Workload`; return others unchanged."""
    if not (hasattr(kind, "generator") and hasattr(kind, "claims")):
        return kind
    members = {name: getattr(kind, name) for name in ("__module__", "__qualname__", "__doc__")}
    if Workload not in kind.__mro__:
        first_release = hasattr(kind, "apply") and not hasattr(kind, "keys_of")
        bases: tuple[type, ...] = (_FirstRelease, kind) if first_release else (kind,)
        if hasattr(kind, "apply"):
            bases = (_Wrapper, *bases)
        members |= forwarded_members(kind, _Defaults, skip=("on_send",))
        return type(kind.__name__, (*bases, _Defaults), members)
    has_commands = kind.apply is not Workload.apply  # type: ignore[attr-defined]
    if Workload in kind.__bases__ and has_commands and not _is_built_in(kind):
        # The class was written when `Workload` was only a protocol, and inherits from it.
        return type(kind.__name__, (_Wrapper, kind), members)
    return kind


def _is_built_in(kind: type) -> bool:
    return kind.__module__.startswith("harness.")


class _Wrapper:
    """A mixin for an old workload that sends Redis commands and may delegate to built-in ones.

    Built-in workloads used to send Redis commands themselves. Any that the constructor creates are
    therefore replaced with their Redis-specific subclasses.
    """

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        token = DELEGATE_BINDING.set(_wrapped)
        try:
            super().__init__(*arguments, **keywords)
        finally:
            DELEGATE_BINDING.reset(token)


@functools.cache
def _wrapped(kind: type) -> type:
    """Return a Redis-specific subclass of a workload, for another workload to delegate to."""
    from harness.running.resolution.resolving import with_protocol_binding  # slow to import

    binding: Any = with_protocol_binding(kind, "redis")

    async def apply(self: Workload, connection: Any, op: Op, /) -> Any:
        # `on_send` records which keys need a final read. The worker calls it only on the outer
        # workload, which delegates to this one.
        self.on_send(op)
        return await binding.apply(self, connection, op)

    return type(kind.__name__, (binding,), {"__module__": kind.__module__, "apply": apply})


class _Defaults(Workload):
    append_action = "RPUSH"

    @property
    def independent_keys(self) -> bool:  # type: ignore[override]
        return hasattr(self, "used")


class _FirstRelease:
    """A mixin for workloads that were written for the first release.

    Such a workload adds each Redis key to `keys` when it uses the key, and its checkers take a
    plain `History`. It cannot be used with several shards.
    """

    keys: Any
    _reported = 0

    def keys_of(self, op: Op) -> Sequence[str]:
        """Return the Redis keys that the workload has added to `keys` since the last call."""
        new = list(islice(self.keys, self._reported, None))
        self._reported += len(new)
        return new

    def claims(self) -> Mapping[str, Checker]:
        return {
            name: each if _is_built_in(type(each)) else _OfHistory(each)
            for name, each in super().claims().items()  # type: ignore[misc]
        }


class _OfHistory:
    """Adapts a user's checker that takes a plain `History` to the current checker interface."""

    def __init__(self, checker: Any) -> None:
        self._checker = checker

    def check(self, recorded: Recorded, /) -> Verdict:
        found: Verdict = self._checker.check(recorded.history)
        return found


# --- the optional protocols, whose members `Workload` now has with defaults


@runtime_checkable
class Patient(Protocol):
    """A workload whose operations need a timeout of at least `least_timeout_s`."""

    least_timeout_s: float


@runtime_checkable
class TellsTime(Protocol):
    """A workload whose operations contain timestamps, which must be updated for a replay."""

    def asked_now(self, f: str, value: Any, /) -> Any: ...


@runtime_checkable
class UsesOtherKeys(Protocol):
    """A workload that writes auxiliary keys, which must be deleted after the run too."""

    def other_keys(self) -> Iterable[str]: ...


@runtime_checkable
class Divisible(Protocol):
    """A workload with independent integer keys; `used` has those that need a final read."""

    used: dict[int, None]


@runtime_checkable
class Noting(Protocol):
    """A workload that reports the limitations of its checks, to print with the verdict."""

    def notes(self) -> Sequence[str]: ...


def read_without(op: Op, shown: Sequence[Effect], effects: Set[Effect]) -> Op:
    """Return a completed list read without the elements that certain writes appended.

    Args:
        shown: For each element that was read, the write that appended it.
        effects: The writes whose elements to remove.
    """
    key, elements = op.value
    kept = [each for each, effect in zip(elements, shown, strict=True) if effect not in effects]
    return replace(op, value=[key, kept])
