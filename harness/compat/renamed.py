"""Makes a function that is imported under an old name accept its old parameter names."""

from __future__ import annotations

import functools
import warnings
from types import FunctionType
from typing import Any


def accept_old_keywords(function: Any) -> Any:
    """Wrap a function that has renamed parameters; return any other object unchanged."""
    if not isinstance(function, FunctionType):
        return function
    import inspect  # slow to import, and only old programs get here

    from harness.compat.old_parameters import RENAMED_PARAMETERS

    new_names = RENAMED_PARAMETERS.get(f"{function.__module__}:{function.__qualname__}")
    if new_names is None:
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

    return call_async if inspect.iscoroutinefunction(function) else call


def warn_renamed(old: str, new: str) -> None:
    """Emit a `DeprecationWarning` that points to the line that imports or uses an old name."""
    message = f"{old} has been renamed to {new}".replace(":", ".")
    warnings.warn(message, DeprecationWarning, stacklevel=3)
