"""Keeps an adapter's defaults from hiding the members that a wrapper forwards.

Python calls `__getattr__` only for a name that no base class has. An adapter adds a base class with
defaults, so a wrapper would silently lose the final reads or the audit of the object it wraps.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection
from typing import Any


def forwarded_members(kind: type, defaults: type, skip: Collection[str] = ()) -> dict[str, Any]:
    """Return the members with which a subclass of both classes tries `kind.__getattr__` before
    each default. `skip`: the defaults that apply in any case."""
    if not hasattr(kind, "__getattr__"):
        return {}
    return {
        name: _Forwarded(name, inspect.getattr_static(defaults, name))
        for name in dir(defaults)
        if not (name.startswith("_") or name in skip or hasattr(kind, name))
    }


class _Forwarded:
    def __init__(self, name: str, default: Any) -> None:
        self._name = name
        self._default = default

    def __get__(self, instance: Any, kind: type) -> Any:
        if instance is not None:
            try:
                return instance.__getattr__(self._name)
            except AttributeError:
                pass
        bind = getattr(self._default, "__get__", None)
        return self._default if bind is None else bind(instance, kind)
