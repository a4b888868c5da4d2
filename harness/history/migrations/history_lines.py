"""Converts the lines of a history of format 1, before its events are decoded.

A history has no format number, so format 1 is recognized by the values of its events.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from harness.history.events import START, STOP, LogEntry, LogRead
from harness.history.operations import NEMESIS, History, Op

Data = dict[str, Any]

# Maps patterns of old key names to the current names, for the keys of queues, lists and register
# transactions.
KEYS: Final[Mapping[re.Pattern[str], str]] = {
    re.compile(r"^h:([ql]\d+)$"): r"h:{\1}",
    re.compile(r"^h:t\{"): "h:w{",
}


def upgrade_events(history: History) -> None:
    """Convert the events of a history to the current format, in place.

    A format 1 fault is recognized by the value of its `start-FAULT` invocation, which lists the
    names of the faults in the same cycle. Events that other tools recorded are left unchanged.
    """
    count, numbers = 0, dict[str, int]()  # the number assigned to the latest fault of each kind
    for op in history:
        if op.process != NEMESIS:
            continue
        if op.f == LogRead.NAME:
            _upgrade_log(op)
            continue
        name = op.f.removeprefix(START).removeprefix(STOP)
        if op.type == "invoke" and isinstance(op.value, list) and name in op.value:
            numbers[name], count = count, count + 1
        if name in numbers and op.type == "invoke":
            op.value = {"number": numbers[name]}
        elif name in numbers and isinstance(op.value, dict):
            op.value = _upgrade_fault_value(op.f, op.value)


def _upgrade_fault_value(f: str, value: Data) -> Data:
    """Convert the value of a format 1 fault event, whose details were not nested.

    The details of an injection move under the key `did`, and those of a healing under `effect`.
    """
    if f.startswith(STOP):
        rest = {name: each for name, each in value.items() if name != "effective"}
        return {"effective": value.get("effective", False), "effect": rest}
    renamed = {"ms": "clock_ms"} if f == "start-clock-jump" else {}
    did = {renamed.get(name, name): each for name, each in value.items()}
    return value if "skipped" in value else {"did": did}


def _upgrade_log(op: Op) -> None:
    """Wrap the transaction log entries of a format 1 event in an object, and update key names."""
    try:
        found = msgspec.convert(op.value, list[LogEntry])
    except msgspec.ValidationError:
        return
    entries = [(number, list(_upgrade_log_commands(effects))) for number, effects in found]
    op.value = None if op.type == "invoke" else {"entries": entries}


def _upgrade_log_commands(effects: list[list[str]]) -> Iterator[list[str]]:
    """Yield the commands of a format 1 transaction log entry in their current form.

    The current workloads store a list's last value in a separate key with each append, so a SET of
    that key is added after each RPUSH.
    """
    for command, *arguments in effects:
        for form, name in KEYS.items():
            arguments[:1] = [form.sub(name, key) for key in arguments[:1]]
        yield [command, *arguments]
        if command == "RPUSH" and arguments[0].startswith("h:{l"):
            yield ["SET", f"{arguments[0]}last", *arguments[1:]]
