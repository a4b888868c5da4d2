"""Keeps default methods from hiding those that a user's class forwards with `__getattr__`.

A user's workload or target may wrap another object and forward unknown attributes to it. Adapting
such a class to the current interface adds a base class with defaults. Python calls `__getattr__`
only for a name that no base class has, so those defaults would silently replace methods of the
wrapped object, such as its final reads or its audit.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection
from typing import Any


def forwarded_members(kind: type, defaults: type, skip: Collection[str] = ()) -> dict[str, Any]:
    """Return descriptors that try `kind.__getattr__` before each attribute of `defaults`.

    The descriptors are meant for a class that inherits from both `kind` and `defaults`.

    Args:
        skip: The names of attributes that are never forwarded.
    """
    if not hasattr(kind, "__getattr__"):
        return {}
    return {
        name: _Forwarded(name, inspect.getattr_static(defaults, name))
        for name in dir(defaults)
        if not (name.startswith("_") or name in skip or hasattr(kind, name))
    }


class _Forwarded:
    """A descriptor that tries the instance's `__getattr__` first, and falls back to a default."""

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
