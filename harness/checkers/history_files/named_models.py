"""Sequential models by their names, also a user's own."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from harness.errors import UsageError
from harness.inputs.code import place, said
from harness.models.base import Model
from harness.models.initial import PerKey, initial_of
from harness.models.transactions import Transactions
from harness.registry import load


def takes_initial(name: str) -> bool:
    """Return whether the first value of a model can be given."""
    return "initial" in inspect.signature(load("harness.models", name)).parameters


def model(name: str, initial: Any, others: Iterable[str] = (), key: Hashable = None) -> Model:
    """Return a model by its name, with its first value, None for its own. `others`: names that an
    error lists, too. `key`: the independent key that the model is for, if `initial` is a `PerKey`.
    Raises `UsageError`."""
    kind = load("harness.models", name, others)
    given = {}
    if initial is not None and not takes_initial(name):
        option = "--initial-per-key" if isinstance(initial, PerKey) else "--initial"
        raise UsageError(f"{option}: model {name} does not accept an initial value")
    if isinstance(initial, PerKey):
        if not issubclass(kind, Transactions):
            initial = initial.default if key is None else initial_of(initial, key)
        elif key is not None:
            initial = initial.of_group(key)
    if initial is not None:
        given["initial"] = initial
    made: Model = (_guarded(kind, name) if ":" in name else kind)(**given)
    return made


def _guarded(kind: type, name: str) -> type:
    """Return a model of the user's with methods whose errors name the operation."""

    def guarded(method: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def guard(self: Any, *args: Any) -> Any:
            try:
                return call(self, *args)
            except Exception as e:
                given = ", ".join(map(repr, args))
                why = place(e) or said(e)
                raise UsageError(f"{name}: {method}({given}) failed: {why}") from e

        return guard

    methods = {
        method: guarded(method, getattr(kind, method))
        for method in dir(kind)
        if not method.startswith("_") and inspect.isfunction(getattr(kind, method))
    }
    return type(kind.__name__, (kind,), methods)
