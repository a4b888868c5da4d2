"""Estimates the work of a command or transaction before it runs.

A primary cannot renew its lease while it executes a command, so it takes a longer lease before long
work. An underestimate costs the lease, and an overestimate delays a failover by seconds. Estimates
therefore follow what a command visits (`cost_rules`), plus any index that it must build first.
Their unit is an element of average cost, `cost_rules.ELEMENT_NS`.

A script is not estimated as a whole, because it pauses regularly; the server estimates each command
that the script calls. Most commands are known by name to be cheap (`cheap_command_names`), and are
estimated only in a transaction.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from harness.redis.resp import Command, Error
from targets.engine.cost_rules import RULES, Request, weigh
from targets.engine.state import State
from targets.engine.table import CommandSpec
from targets.engine.values import Scannable

# Commands that Redis flags as fast, although they may visit or free many elements.
_NOT_BRIEF: Final = frozenset(
    {
        "LPOP",
        "RPOP",
        "SPOP",
        "ZPOPMIN",
        "ZPOPMAX",
        "XADD",
        "XCLAIM",
        "XAUTOCLAIM",
        "UNLINK",
        "GETDEL",
    }
)
# The index that each command builds on first use.
_INDEXES: Final = {
    **dict.fromkeys(("SCAN", "RANDOMKEY"), "keys"),
    **dict.fromkeys(("CLUSTER|COUNTKEYSINSLOT", "CLUSTER|GETKEYSINSLOT"), "slots"),
    **dict.fromkeys(("SSCAN", "HSCAN", "ZSCAN", "SPOP", "SRANDMEMBER", "HRANDFIELD"), "members"),
}


def cheap_command_names(commands: Mapping[bytes, CommandSpec[Any]]) -> frozenset[str]:
    """Return the names of the commands that are always short, unless they have many arguments."""
    fast = {spec.name for spec in commands.values() if "fast" in spec.flags}
    return frozenset(fast - _NOT_BRIEF | {"SET"})


def estimate_work(state: State, command: Command, spec: CommandSpec[Any], time_ms: int = 0) -> int:
    """Estimate a command's work at about `time_ms`, in elements. The data is not changed."""
    return _visiting_work(Request(state, command, spec, time_ms)) + _indexing_work(
        state, command, spec
    )


def estimate_transaction(
    state: State, commands: Iterable[tuple[Command, CommandSpec[Any]]], time_ms: int
) -> int:
    """Estimate a transaction's work. An index is built only once, and a value can change keys."""
    work = 0
    indexing: dict[tuple[object, ...], int] = {}
    sources: dict[bytes, bytes] = {}  # the current key of the value that each key will receive
    for queued, spec in commands:
        command = tuple(sources.get(arg, arg) for arg in queued) if sources else queued
        work += _visiting_work(Request(state, command, spec, time_ms))
        if spec.name in _INDEXES:
            index = (_INDEXES[spec.name], *spec.keys_of(command))
            indexing[index] = _indexing_work(state, command, spec)
        elif spec.name in ("RENAME", "RENAMENX", "COPY"):
            sources[queued[2]] = command[1]
    return work + sum(indexing.values())


def _visiting_work(request: Request) -> int:
    rule = RULES.get(request.spec.name)
    try:
        return 1 if rule is None else 1 + rule(request)
    except Error, IndexError, ValueError:
        return 1  # an argument is missing or malformed, so the command will fail


def _indexing_work(state: State, command: Command, spec: CommandSpec[Any]) -> int:
    match _INDEXES.get(spec.name):
        case "keys" if not state.has_scan_index:
            return weigh(len(state), ns=800)
        case "slots" if not state.has_slot_index:
            return weigh(len(state), ns=1000)
        case "members":
            value = state.values.get(command[1])
            if isinstance(value, Scannable) and value.scanned is None:
                return weigh(len(value), ns=800)
    return 0
