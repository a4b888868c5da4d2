"""Keeps direct calls of the built-in workloads' Redis methods working.

In earlier releases a workload class such as `Set` contained its Redis commands. They are now in a
Redis-specific subclass, called the workload's binding. Two kinds of call would bypass that
subclass, and are redirected to it: `Set.method(self)` in a user's subclass, and
`Set(options).apply(...)`.
"""

from __future__ import annotations

import functools
import inspect
from typing import Any

from harness.history.operations import Op
from harness.running.resolution.resolving import with_protocol_binding
from harness.workloads.base import Workload


@functools.cache
def redirect_base_calls(base: type, binding: type) -> None:
    """Make `base.method(self)` call the override in `binding` if `self` is an instance of it.

    Args:
        base: A built-in, database-neutral workload class.
        binding: The subclass of `base` that sends the commands of one protocol, such as Redis.
    """
    for name, method in inspect.getmembers(binding, inspect.isfunction):
        # A database-neutral workload is recognized by inheriting `Workload.apply`, so `apply` must
        # not be replaced. `redis_apply` handles direct calls of it.
        is_overridden = name != "apply" and getattr(base, name, method) is not method
        if is_overridden and inspect.getattr_static(binding, name) is method:
            setattr(base, name, _BaseMethod(base, binding, name))


class _BaseMethod:
    """A descriptor that redirects `Base.method(self)` to the protocol-specific subclass.

    The calls `self.method()`, and `super().method()` within that subclass, are unaffected.
    """

    def __init__(self, base: type, binding: type, name: str) -> None:
        self._base, self._name, self._own = base, name, vars(base).get(name)
        neutral, override = getattr(base, name), getattr(binding, name)

        @functools.wraps(neutral)
        def redirected(workload: Any, /, *arguments: Any, **keywords: Any) -> Any:
            method = override if isinstance(workload, binding) else neutral
            return method(workload, *arguments, **keywords)

        self._redirected = redirected

    def __get__(self, workload: Any, owner: type | None = None) -> Any:
        if workload is None:
            return self._redirected
        if self._own is None:
            base: Any = self._base
            return getattr(super(base, workload), self._name)
        return self._own.__get__(workload, owner)


async def redis_apply(workload: Any, connection: Any, op: Op) -> Op | None:
    """Perform an operation with a workload's Redis-specific subclass; None if it has none."""
    kind: type = type(workload)
    bound_kind, binding = _redis_classes(kind)
    if binding.apply is Workload.apply:
        return None
    # The user's program created this workload directly, so no worker calls its `on_send`.
    if kind is not bound_kind:
        workload.on_send(op)
        state = vars(workload)
        if "_bound_view" not in state:
            view = object.__new__(bound_kind)
            view.__dict__ = state
            state.update(vars(binding(workload.options)) | state, _bound_view=view)
        workload = state["_bound_view"]
    completion: Op = await binding.apply(workload, connection, op)
    return completion


@functools.cache
def _redis_classes(kind: type) -> tuple[Any, Any]:
    """Return the Redis-specific classes for a workload class and for its built-in base class."""
    built_in = (each for each in kind.__mro__ if each.__module__.startswith("harness.workloads."))
    base = next((each for each in built_in if "name" in vars(each)), Workload)
    return with_protocol_binding(kind, "redis"), with_protocol_binding(base, "redis")
