"""Declares the arguments and results of a model's operations, for the readers of history files.

A file may record an argument and a result in separate fields, but a model receives one value. For
example, `add` with the argument 2 and the result 7 completes with [2, 7] on a counter.
"""

from collections.abc import Collection, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, Literal, NamedTuple

from harness.history.values.strict_bool import Truth

NUMBER: Final = (int, float, Decimal)
FLAG: Final = (bool, int)  # Redis replies with 1 and 0


class Signature(NamedTuple):
    """The arguments and the result of an operation.

    Attributes:
        arguments: The number of arguments; several form a list. None if it is not known.
        result: The types of the result; None if there is no result. An operation without arguments
            completes with its result, whatever the type.
        kind: A `write` stores its argument. The argument of a `lock` is an owner, by default the
            process. Both are kinds of `update`, whose result field may hold an outcome. A `read`
            ignores a placeholder in the argument's field.
        repeats: Whether the operation completes with [*arguments, result], or only with the result.
    """

    arguments: int | None = 0
    result: tuple[type, ...] | None = None
    kind: Literal["read", "write", "lock", "update", "other"] = "other"
    repeats: bool = True

    @property
    def is_update(self) -> bool:
        return self.kind in ("write", "lock", "update")

    def checks(self, argument: Any, result: Any) -> bool:
        """Return whether the completion of an operation with arguments includes `result`."""
        if result is None or not self.result:
            return False
        if self._is_whole(argument, result):
            return True
        if self._has_slot(argument) and argument[-1] not in (None, result):
            return False  # the value already includes another result
        found = bool if type(result) is Truth else type(result)
        return found in self.result or object in self.result

    def values(self, argument: Any, result: Any) -> tuple[Any, Any]:
        """Return the values of the invocation and of the completion."""
        if self.kind == "read" and not self.arguments:
            has_argument = self.arguments is None and type(argument) is list
            return argument if has_argument else None, argument if result is None else result
        if argument is None:
            return None, None if self.is_update else result
        if not self.arguments or not self.checks(argument, result):
            return argument, argument
        if not self.repeats or self._is_whole(argument, result):
            return argument, result
        return argument, [*self._as_list(argument), result]

    def _has_slot(self, argument: Any) -> bool:
        """Return whether an argument has the form [*arguments, result]."""
        return self.repeats and type(argument) is list and len(argument) - 1 == self.arguments

    def _as_list(self, argument: Any) -> list[Any]:
        if self._has_slot(argument):
            return list(argument[:-1])
        return argument if self.arguments != 1 and type(argument) is list else [argument]

    def _is_whole(self, argument: Any, result: Any) -> bool:
        """Return whether a result already repeats the arguments."""
        return type(result) is list and result[:-1] == self._as_list(argument)


Signatures = Mapping[str, Signature]  # by the name of the operation

OBSERVES: Final = Signature(kind="read")
RETURNS: Final = Signature()
STORES: Final = Signature(1, kind="write")
LOOKS_UP: Final = Signature(1, (object,))
LOCKS: Final = Signature(1, kind="lock")
# The readers add a file's version fields to the values of a model with these signatures.
VERSIONED: Final[Signatures] = {"write": Signature(2, kind="write"), "read": OBSERVES}

# For the operations that a model does not declare, and for files that are read without a model.
CONVENTIONAL: Final[Signatures] = {
    **dict.fromkeys(("read", "r"), OBSERVES),
    "get": Signature(None, kind="read"),
    **dict.fromkeys(("write", "put", "set", "enqueue", "insert"), STORES),
    # Only a model knows what these operations return.
    **dict.fromkeys(("add", "append", "push"), Signature(1, (), "write")),
    "cas": Signature(2, kind="write"),
    **dict.fromkeys(("contains", "score"), LOOKS_UP),
    **dict.fromkeys(("acquire", "release"), LOCKS),
    "txn": Signature(1, (list,), repeats=False),
}


def signature_of(declared: Signatures, f: str | None) -> Signature:
    """Return the declared signature of an operation, or else the conventional signature."""
    name = (f or "").removeprefix(":").lower()
    return declared.get(f or "") or declared.get(name) or CONVENTIONAL.get(name, RETURNS)


def declared_by(model: type) -> Signatures:
    """Return the `signatures` of a model's class.

    A class that overrides `step` inherits none, because it may expect other values.
    """
    for members in map(vars, getattr(model, "__mro__", ())):
        if isinstance(found := members.get("signatures"), Mapping):
            return {f: each for f, each in found.items() if isinstance(each, Signature)}
        if "step" in members:
            break
    return {}


def common_signatures(models: Sequence[Signatures], names: Collection[str]) -> Signatures:
    """Return the signatures on which all the models that have the operations `names` agree."""
    fitting = [model for model in models if all(name in model for name in names)]
    common = {}
    for name in names if fitting else ():
        first, *others = sorted((model[name] for model in fitting), key=lambda s: s.arguments or 0)
        types = tuple(t for t in first.result or () if all(t in (o.result or ()) for o in others))
        if types and all((o.kind, o.repeats) == (first.kind, first.repeats) for o in others):
            arguments = (others or [first])[-1].arguments  # a scalar also counts as a list of one
            common[name] = first._replace(arguments=arguments, result=types)
    return common
