"""The operations of the models `log` and `kafka`, and the ways in which users record them."""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

from harness.formats.field_names import split_name
from harness.models.signatures import OBSERVES, RETURNS, Signature, Signatures, common_signatures

_APPEND: Final = Signature(1, (object,), "write")
LOG: Final[Signatures] = {
    "append": _APPEND,
    "poll": Signature(1, (object,), repeats=False),
    "read": OBSERVES,
    "trim": Signature(1, kind="update"),
}
KAFKA: Final[Signatures] = {
    "send": _APPEND,
    "poll": RETURNS,
    **dict.fromkeys(("assign", "subscribe"), Signature(1, kind="update")),
}
ONLY_KEY: Final = "log"  # the key in a file that has a single log
POSITION: Final = re.compile(r"\d+(-\d+)?")  # an offset, or the id of an entry in Redis
_POSITIONS: Final = ("position", "offset", "entryid", "id")
_VALUES: Final = ("value", "message", "msg", "payload", "fields", "data")
# The field names that imply a role only in the history of a log.
ROLES: Final = {
    "key": ("topic", "stream", "log", "partition"),
    "value": (*_VALUES, "after"),
    "result": ("records", "entries", "messages", *_POSITIONS),
}


def select_signatures(models: Sequence[Signatures], names: Collection[str]) -> Signatures:
    """Return the signatures for a file with the operations `names`, among several models."""
    others = [model for model in models if model not in (LOG, KAFKA)]
    is_log = "poll" in names and any(f in names for f in ("append", "send", "txn"))
    if LOG in models and (is_log or not others):
        is_kafka = "append" not in names and not LOG.keys() >= {*names}
        return KAFKA if is_kafka else LOG
    return common_signatures(others, names)


def named(names: Collection[Any], words: Sequence[str]) -> list[Any]:
    """Return the field names that spell one of `words`, in the order of the words."""
    spelled = {name if name in words else "".join(split_name(str(name))): name for name in names}
    return [spelled[word] for word in words if word in spelled]


def log_values(f: str, argument: Any, result: Any) -> tuple[Any, Any]:
    """Return the values of an invocation and of its completion in a `log` history."""
    if f == "append":
        if result is None and type(argument) is list and len(argument) == 2:
            return argument, argument  # it may be [value, position], so the checker decides
        return argument, result if type(result) is list else [argument, _position(result)]
    if f == "trim" and argument is None:  # a field such as `position` has the role `result`
        return result, result
    if f == "poll" and result is None and type(argument) not in (list, dict):
        return argument, None
    invoked, value = LOG.get(f, RETURNS).values(argument, result)
    if type(value) is dict and "records" in value:
        return invoked, {**value, "records": _as_pairs(value["records"])}
    return invoked, _as_pairs(value)


def _position(result: Any) -> Any:
    names = named(result, _POSITIONS) if type(result) is dict else ()
    return result[names[0]] if len(names) == 1 else result


def _as_pairs(records: Any) -> Any:
    """Convert records such as {"offset": 3, "value": 7} to [position, value]."""
    if type(records) is not list:
        return records
    return [_as_pair(each) if type(each) is dict else each for each in records]


def _as_pair(record: dict[Any, Any]) -> Any:
    positions, values = named(record, _POSITIONS), named(record, _VALUES)
    is_clear = len(positions) == len(values) == 1
    if is_clear and named(record, ROLES["key"]):
        raise ValueError("a polled record names its own log; group the records as {key: records}")
    return [record[positions[0]], record[values[0]]] if is_clear else record


def has_steps(value: Any) -> bool:
    """Return whether a value is a list of the steps of Jepsen's workload `kafka`."""
    match value:
        case [["send" | "poll", *_], *_]:
            return True
    return False


def kafka_values(f: str, key: Any, argument: Any, result: Any) -> tuple[Any, Any]:
    """Return the values of an invocation and of its completion, as in Jepsen's `kafka`.

    Raises ValueError.
    """
    if has_steps(argument) or has_steps(result):
        return argument or result, argument if result is None else result
    if f in ("assign", "subscribe") and type(argument) is not dict:  # see the module `kafka`
        if key is not None and key != ONLY_KEY and argument not in (None, key, [key]):
            raise ValueError(f"{f} takes a key or a list of keys, but not both")
        keys = key if argument is None else argument
        argument = keys if type(keys) is list or keys is None else [keys]
    if f == "poll":
        records = _polled_records(key, argument, result)
        return [["poll"]], [["poll"] if records is None else ["poll", records]]
    if f != "send":
        return argument, argument
    if key is None:
        raise ValueError("the send has no key")
    if type(result) is not list:
        result = [_position(result), argument]
    elif result[1:] != [argument]:
        raise ValueError("a send must return its offset, or [offset, value]")
    return [["send", key, argument]], [["send", key, result]]


def _polled_records(key: Any, argument: Any, result: Any) -> dict[Any, Any] | None:
    """Return the records of a poll by key; None if its result is missing."""
    if result is None:
        result = argument
    elif argument is not None:
        if type(result) in (list, dict):
            raise ValueError(
                "a poll has no argument in a history of sends; if the value is the last received "
                "position, pass --operation send=append"
            )
        result = [[result, argument]]  # one row for each received record
    if type(result) is dict:
        return {name: _as_pairs(records) for name, records in result.items()}
    if result is None or result == []:
        return None if result is None else {}
    if key is None or type(result) is not list:
        raise ValueError("a poll needs a key and [[offset, value], …], or {key: such records}")
    return {str(key): _as_pairs(result)}


def join_polls(steps: Sequence[Any]) -> list[Any] | None:
    """Return one poll with the records of all steps; None unless each is a poll with a result."""
    joined: dict[str, list[Any]] = {}
    for step in steps:
        match step:
            case ["poll", dict(by_key)] if all(type(each) is list for each in by_key.values()):
                for key, records in by_key.items():
                    joined.setdefault(str(key), []).extend(records)
            case _:
                return None
    return ["poll", joined]


def messages(value: Any, step_name: str) -> Iterator[tuple[str, Any]]:
    """Yield the (key, value) of an invocation's `send` steps, or of a completion's `poll` steps."""
    for step in value if has_steps(value) else ():
        match step_name, step:
            case "send", ["send", key, sent]:
                yield str(key), sent
            case "poll", ["poll", dict(by_key)]:
                for key, found in by_key.items():  # the checker reports malformed records
                    records = found if type(found) is list else ()
                    yield from ((str(key), r[-1]) for r in records if type(r) is list and r)
