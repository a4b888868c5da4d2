"""Makes the old names of methods, attributes and parameters work in calls and in subclasses."""

from __future__ import annotations

import functools
import warnings
from collections.abc import Callable, Mapping
from types import FunctionType, MethodType
from typing import Any, cast


def add_old_members(cls: type, new_names: Mapping[str, str]) -> None:
    """Let programs read, write and override a class's members under their old names."""
    for old, new in new_names.items():
        setattr(cls, old, _RenamedMember(cls, old, new))
    own_hook = vars(cls).get("__init_subclass__")

    def forward_overrides(subclass: Any, /, **options: Any) -> None:
        if own_hook is None:
            super(cls, subclass).__init_subclass__(**options)  # type: ignore[arg-type]
        else:
            own_hook.__get__(None, subclass)(**options)
        # Current code calls the new name, so it would silently ignore an override of the old one.
        for old, new in new_names.items():
            if _overrides(subclass, old, cls) and not _overrides(subclass, new, cls):
                warn_renamed(f"{cls.__name__}.{old}", new)
                setattr(subclass, new, _OldOverride(old))

    cls.__init_subclass__ = classmethod(forward_overrides)  # type: ignore[assignment]


def _overrides(subclass: type, name: str, base: type) -> bool:
    """Return whether a class before `base` in the method resolution order defines a member."""
    classes = subclass.__mro__[: subclass.__mro__.index(base)]
    members = [vars(each)[name] for each in classes if name in vars(each)]
    return any(not isinstance(each, _RenamedMember) for each in members)


class _OldOverride:
    """A descriptor that gives a subclass's override of an old name the new name as well."""

    def __init__(self, old: str) -> None:
        self._old = old

    def __get__(self, instance: Any, owner: type) -> Any:
        return getattr(owner if instance is None else instance, self._old)


class _RenamedMember:
    """A descriptor that reads and writes a method or attribute under its old name."""

    def __init__(self, cls: type, old: str, new: str) -> None:
        self._new = new
        self._label = f"{cls.__name__}.{old}"

    def __get__(self, instance: Any, owner: type) -> Any:
        # Warn only on access through an instance, because introspection reads every member of a
        # class.
        if instance is not None:
            warn_renamed(self._label, self._new)
        members = [vars(each)[self._new] for each in owner.__mro__ if self._new in vars(each)]
        if overrides := [i for i, each in enumerate(members) if isinstance(each, _OldOverride)]:
            # An override is calling `super()`. The new name would lead back to that override.
            return accept_old_keywords(members[overrides[-1] + 1].__get__(instance, owner))
        if instance is None:
            return accept_old_keywords(getattr(owner, self._new, self))
        return accept_old_keywords(getattr(instance, self._new))

    def __set__(self, instance: Any, value: Any) -> None:
        warn_renamed(self._label, self._new)
        setattr(instance, self._new, value)

    def __delete__(self, instance: Any) -> None:
        delattr(instance, self._new)


def accept_old_keywords(value: Any) -> Any:
    """Return a function, method or class that also accepts the old names of its parameters.

    A function is wrapped, and the methods of a class are wrapped in place. This happens only for a
    program that uses an old name, because a wrapper would slow down every call in a hot path.
    """
    if isinstance(value, FunctionType | MethodType):
        return _translate_keywords(value)
    for cls in value.__mro__ if isinstance(value, type) else ():
        for name, member in list(vars(cls).items()):
            is_decorated = isinstance(member, staticmethod | classmethod)
            function = member.__func__ if is_decorated else member
            if isinstance(function, FunctionType):
                wrapper = _translate_keywords(function)
                if wrapper is not function:
                    setattr(cls, name, type(member)(wrapper) if is_decorated else wrapper)
    return value


def _translate_keywords(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function that has renamed parameters; return any other function unchanged."""
    import inspect  # slow to import, and only old programs get here

    from harness.compat.old_parameters import RENAMED_PARAMETERS

    new_names = RENAMED_PARAMETERS.get(f"{function.__module__}:{function.__qualname__}")
    if new_names is None or hasattr(function, "accepts_old_keywords"):
        return function

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        for old, new in new_names.items():
            if old in keywords and new not in keywords:
                warn_renamed(f"the parameter {old} of {function.__qualname__}", new)
                keywords[new] = keywords.pop(old)
        return function(*arguments, **keywords)

    @functools.wraps(function)
    async def call_async(*arguments: Any, **keywords: Any) -> Any:
        return await call(*arguments, **keywords)

    wrapper: Any = call_async if inspect.iscoroutinefunction(function) else call
    wrapper.accepts_old_keywords = True
    return cast(Callable[..., Any], wrapper)


def warn_renamed(old: str, new: str) -> None:
    """Emit a `DeprecationWarning` that points to the line that imports or uses an old name."""
    message = f"{old} has been renamed to {new}".replace(":", ".")
    warnings.warn(message, DeprecationWarning, stacklevel=3)
