"""Routes direct calls of built-in workloads to their bindings.

In earlier releases a class such as `Set` contained its Redis commands. Two kinds of call bypass the
binding that has them today: `Set.method(self)` in a subclass, and `Set(options).apply(...)`.
"""

from __future__ import annotations

import functools
import inspect
from typing import Any

from harness.history.operations import Op
from harness.running.resolving import with_protocol_binding
from harness.workloads.base import Workload


@functools.cache
def redirect_base_calls(base: type, binding: type) -> None:
    """Make `base.method(self)` call the binding's method if `self` has that binding."""
    for name, method in inspect.getmembers(binding, inspect.isfunction):
        # `apply` identifies a neutral workload, so it must stay inherited: see `redis_apply`.
        is_overridden = name != "apply" and getattr(base, name, method) is not method
        if is_overridden and inspect.getattr_static(binding, name) is method:
            setattr(base, name, _BaseMethod(base, binding, name))


class _BaseMethod:
    """A method that is redirected when it is read from the class. `self.method` and the binding's
    own `super().method` are unchanged."""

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
    """Perform an operation with a workload's Redis binding. Return None if it has no binding."""
    kind: type = type(workload)
    bound_kind, binding = _redis_classes(kind)
    if binding.apply is Workload.apply:
        return None
    if kind is not bound_kind:  # the program created the workload, and no worker notifies it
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
    """Return a workload class with its Redis binding, and that binding alone."""
    built_in = (each for each in kind.__mro__ if each.__module__.startswith("harness.workloads."))
    base = next((each for each in built_in if "name" in vars(each)), Workload)
    return with_protocol_binding(kind, "redis"), with_protocol_binding(base, "redis")
