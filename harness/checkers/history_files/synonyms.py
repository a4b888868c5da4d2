"""Translates the usual synonyms of reads and writes, such as SET and GET, for a model.

The translation depends on the model, so it cannot happen while a file is parsed: `set` and `get`
are also the operations of the hash model, and `put` and `get` are the operations of the text model.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

from harness.formats.completions import WRITE_OPERATIONS, is_transaction, match_completion
from harness.history import NEMESIS, History

DELETES: Final = frozenset({"del", "delete"})  # these operations are translated to a write of nil
_REGISTER_SYNONYMS: Final = {
    **dict.fromkeys(("read", "get", "r"), "read"),
    **dict.fromkeys(("write", "set", "put", "w", *DELETES), "write"),
    "cas": "cas",
    "append": "append",
}
_TEXT_SYNONYMS: Final = {
    name: {"read": "get", "write": "put"}.get(to, to)
    for name, to in _REGISTER_SYNONYMS.items()
    if to != "cas"
}
_TEXT_OPERATIONS: Final = frozenset({"put", "get", "append"})


def translations(names: Collection[str], model: str, *, has_lists: bool) -> Mapping[str, str]:
    """Return {name in the history: name in the model} for the operations that must be renamed.

    Args:
        names: The operation names that occur in the history.
        model: `register` for any model of reads and writes, `text`, or `all` to choose between the
            two from the operation names.
        has_lists: Whether an operation named `set` has a list as its value, as in a hash.
    """
    if model == "all":
        lower = {name.lower() for name in names}
        if not lower <= _REGISTER_SYNONYMS.keys() or has_lists:
            return {}
        is_text = "get" in lower and (lower <= _TEXT_OPERATIONS or "append" in lower)
        model = "text" if is_text else "register"
    known = {"register": _REGISTER_SYNONYMS, "text": _TEXT_SYNONYMS}.get(model, {})
    return {name: to for name in names if (to := known.get(name.lower(), name)) != name}


def translate(history: History, new_names: Mapping[str, str], *, keyed: bool) -> None:
    """Rename the operations of a history in place."""
    invoked: dict[int | str, Any] = {}  # by process
    for op in history:
        if op.f in new_names and op.process != NEMESIS and not is_transaction(op.value):
            if op.f.lower() in DELETES:  # the recorded result is just a count of deleted keys
                has_key = keyed and op.value is not None
                key = op.value[0] if type(op.value) is list and op.value else op.value
                op.value = [key, None] if has_key else None
            op.f = new_names[op.f]
            if op.type == "invoke":
                invoked[op.process] = op.value
            elif op.type == "ok" and op.f in WRITE_OPERATIONS:
                # The reader did not know that SET is a write, whose reply OK is not its value.
                argument = invoked.pop(op.process, None)
                op.value = match_completion(op.f, argument, op.value, keyed=keyed).value
