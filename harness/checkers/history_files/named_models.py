"""Loads sequential models by name, and finds the operations that a model does not support.

A name is either that of a registered model, or `module:Class` for a model that a user wrote.
"""

import inspect
from bisect import insort
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Final, NamedTuple

from harness.checkers.model_names import ALL_MODELS, LOG_MODELS, WEAK_MODELS
from harness.errors import UsageError
from harness.formats.log_records import KAFKA, LOG
from harness.history.columns import freeze
from harness.history.operations import Pair
from harness.inputs.user_errors import describe_exception, locate_user_error
from harness.models.base import INCONSISTENT, Model, UnknownOperation
from harness.models.initial import PerKey, initial_of
from harness.models.signatures import CONVENTIONAL, RETURNS, Signatures, declared_by
from harness.models.transactions import Transactions
from harness.registry import Group, load
from harness.registry import names as registered_names
from harness.wording.sentences import format_value

GROUP = Group[type[Model]]("harness.models")


def takes_initial(name: str) -> bool:
    """Return whether a model accepts an initial value."""
    return "initial" in inspect.signature(load(GROUP, name)).parameters


def declarations(name: str) -> list[Signatures]:
    """Return the signatures of each model that `--model NAME` may select. Raises `UsageError`."""
    if name == ALL_MODELS:
        # Synonyms for the operations of a register are translated only after the file is read.
        return [
            LOG,
            KAFKA,
            {f: CONVENTIONAL[f] for f in ("set", "get", "read")} | {"delete": RETURNS},
            *(declared_by(load(GROUP, each)) for each in registered_names(GROUP)),
        ]
    if name in WEAK_MODELS:
        return [LOG, KAFKA] if name in LOG_MODELS else []
    return [declared_by(load(GROUP, name, WEAK_MODELS))]


def model(name: str, initial: Any, others: Iterable[str] = (), key: Hashable = None) -> Model:
    """Create a model by name. Raises `UsageError`.

    Args:
        name: The name of a registered model, or `module:Class`.
        initial: The initial value, a `PerKey` with a value for each key, or None for the model's
            default.
        others: Further names to list in the error about an unknown name.
        key: The independent key that the model is for, if `initial` is a `PerKey`.
    """
    model_class = load(GROUP, name, others)
    arguments = {}
    if initial is not None and not takes_initial(name):
        option = "--initial-per-key" if isinstance(initial, PerKey) else "--initial"
        raise UsageError(f"{option}: model {name} does not accept an initial value")
    if isinstance(initial, PerKey):
        if not issubclass(model_class, Transactions):
            initial = initial.default if key is None else initial_of(initial, key)
        elif key is not None:
            initial = initial.of_group(key)
    if initial is not None:
        arguments["initial"] = initial
    return (_with_error_context(model_class, name) if ":" in name else model_class)(**arguments)


def _with_error_context(model_class: type[Model], name: str) -> type[Model]:
    """Subclass a user's model so that errors in its methods name the failing call."""

    def wrap_method(method: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def wrapper(self: Any, *args: Any) -> Any:
            try:
                return call(self, *args)
            except Exception as e:
                arguments_text = ", ".join(map(repr, args))
                why = locate_user_error(e) or describe_exception(e)
                raise UsageError(f"{name}: {method}({arguments_text}) failed: {why}") from e

        return wrapper

    methods = {
        method: wrap_method(method, getattr(model_class, method))
        for method in dir(model_class)
        if not method.startswith("_") and inspect.isfunction(getattr(model_class, method))
    }
    return type(model_class.__name__, (model_class,), methods)


# Checkers assume well-formed operations, because validating every operation would slow down large
# histories. The functions below locate the malformed operation only after a checker has raised an
# error, so that the error message can name the operation.

# The exceptions that models raise for unsupported or malformed operations.
MODEL_ERRORS: Final = (ValueError, TypeError, LookupError, AttributeError, OverflowError)


class UnsupportedOperation(NamedTuple):
    """An operation that a model cannot process.

    Attributes:
        position: The index of the operation's invocation in the history.
        why: The error message, which names the operation.
        has_unknown_name: The model has no operation of this name.
    """

    position: int
    why: str
    has_unknown_name: bool = False


def has_operations(model: Model, names: Iterable[str]) -> bool:
    """Return whether a model supports every operation name in `names`, ignoring values."""
    for name in names:
        try:
            model.step(model.init(), name, None, False)
        except UnknownOperation:
            return False
        except MODEL_ERRORS:  # the model knows the name, but rejects None as its value
            continue
    return True


def first_misfit(
    pairs: Iterable[Pair], model: Model, *, keyed: bool, thorough: bool
) -> UnsupportedOperation | None:
    """Return the first operation for which a model raises an error.

    Args:
        keyed: The value of each operation is [key, value].
        thorough: Also call the model's `validate` method, if any, and apply each operation to the
            state that the earlier operations left. If that finds nothing and the model has a
            `sort_key`, return the first operation whose sort key cannot be compared with an earlier
            sort key. A checker also tries other orders and subsets, so any two elements may be
            compared.
    """
    states: dict[Hashable, Any] = {}
    sorted_keys: dict[Hashable, list[Any]] = defaultdict(list)
    incomparable: UnsupportedOperation | None = None
    sort_key = getattr(model, "sort_key", None) if thorough else None
    validate = getattr(model, "validate", None) if thorough else None
    for pair in pairs:
        if pair.type == "fail" or (keyed and pair.value is None):
            continue
        if keyed and not (isinstance(pair.value, list) and len(pair.value) == 2):
            return None  # the checker's own error message already names this operation
        key, value = map(freeze, pair.value if keyed else (None, pair.value))
        f, known = pair.invoke.f, pair.type == "ok"
        try:
            if validate is not None:
                validate(f, value, known)
            after = model.step(model.init(), f, value, known)
            if thorough:
                after = model.step(states[key], f, value, known) if key in states else after
                if after is not INCONSISTENT:
                    states[key] = after
        except MODEL_ERRORS as e:
            return _describe_unsupported(pair, value, e)
        if sort_key is not None and incomparable is None:
            try:
                if (element := sort_key(f, value)) is not None:
                    insort(sorted_keys[key], element)
            except TypeError as e:
                incomparable = _describe_unsupported(pair, value, e)
    return incomparable


def _describe_unsupported(pair: Pair, value: Any, error: Exception) -> UnsupportedOperation:
    why = (
        f"its value has no field {error}, which this model requires"
        if isinstance(error, KeyError)
        else str(error)
    )
    index = pair.invoke.index
    return UnsupportedOperation(
        index,
        f"operation {index}, {pair.invoke.f} {format_value(value)}: {why}",
        has_unknown_name=isinstance(error, UnknownOperation),
    )
