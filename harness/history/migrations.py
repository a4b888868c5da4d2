"""Upgrades runs stored by earlier releases to the current format as they are read.

The format number in test.json applies to all files of a run. Each step converts plain data to the
next format before it is decoded, so checkers, reports and replays handle only the current format.
Files are never rewritten, because the folder may be read-only or shared with other releases.

docs/reference/formats.md lists the formats and explains how to add one. Format 1 had no number and
no plan. A standalone history of that format is recognized by the values of its events.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.errors import UsageError
from harness.history import events
from harness.history.events import START, STOP, LogEntry, LogRead
from harness.history.fault_table import BUILT_IN
from harness.history.operations import NEMESIS, History, Op
from harness.history.reasons import Reason
from harness.history.record import FORMAT, Results
from harness.spec import Spec
from harness.verdicts import UNKNOWN

Data = dict[str, Any]

# Maps the workload and target names of the first release to the current names.
WORKLOADS: Final[Mapping[str, str]] = {
    "transactions": "rw-register",
    "harness.workloads.transactions:TransactionsWorkload": "rw-register",
}
TARGETS: Final[Mapping[str, str]] = {
    "targets.vanilla:Redis": "redis",
    "targets.vanilla:Valkey": "valkey",
    "targets.redis_model:RedisModel": "redis-model",
    "targets.memorydb_py:MemoryDB": "memorydb",
}
# The guarantees of each target, by format number, for runs whose test.json does not store them.
PROMISES: Final[Mapping[int, Mapping[str, tuple[str, ...]]]] = {
    1: {
        "memorydb": ("log", "replica-prefixes"),
        **dict.fromkeys(("redis", "valkey", "redis-model"), ()),
    },
    2: {
        "memorydb": ("fenced", "log", "replica-prefixes"),
        **dict.fromkeys(("redis", "valkey", "redis-model", "cluster", "sentinel"), ()),
    },
}
# The number of successful operations, by kind, that a run of format 1 required. Only workloads that
# have since gained kinds of operation are listed.
MINIMUM: Final[Mapping[str, Mapping[str, int]]] = {"rw-register": {"read": 10, "txn": 20}}
# Maps patterns of old key names to the current names, for the keys of queues, lists and register
# transactions.
KEYS: Final[Mapping[re.Pattern[str], str]] = {
    re.compile(r"^h:([ql]\d+)$"): r"h:{\1}",
    re.compile(r"^h:t\{"): "h:w{",
}


def reject_newer_format(path: Path, found: object, known: int, otherwise: str = "") -> None:
    """Raise `UsageError` if a file's format is too new. `otherwise` is appended to the advice."""
    if isinstance(found, int) and found > known:
        raise UsageError(
            f"{path} was written by a later version of harness (format {found}, this one reads "
            f"{known}): update harness{otherwise}"
        )


def upgrade_run_record(data: Data, path: Path, history: Callable[[], History]) -> Data:
    """Convert the content of a test.json to the current format.

    Args:
        path: The file's path, for error messages.
        history: A function that reads the run's history.

    Raises:
        UsageError: The data does not describe a run, or its format is too new.
    """
    found = data.get("format", 1)
    if type(found) is not int or found < 1:
        raise UsageError(f"{path} does not describe a run: {found!r} is not a format number")
    reject_newer_format(path, found, FORMAT, ", or check only the history with --model")
    try:
        for number in range(found, FORMAT):
            data = {**_STEPS[number](data, history), "format": number + 1}
        promises = PROMISES.get(found, {}).get(data["spec"]["target"])
        minimum = MINIMUM.get(data["spec"]["workload"]) if found == 1 else None
        kinds = [kind for kind in data.get("faults", ()) if ":" not in kind]
        # User-defined faults (`module:Class`) are left out, so their current definition applies.
        harms = {kind: BUILT_IN[kind].harms if kind in BUILT_IN else () for kind in kinds}
        asked = {"promises": promises, "harms": harms, "minimum": minimum}
        # Commit ecc1e04 stored these fields at the top level of test.json.
        asked |= {name: data[name] for name in asked if name in data}
        return {"asked": asked, **data}
    except (LookupError, TypeError, ValueError, AttributeError) as e:
        raise UsageError(f"{path} does not describe a run: {e!r} (format {found})") from e


# --- from format 1 to 2


def _upgrade_format_1(data: Data, history: Callable[[], History]) -> Data:
    """Upgrade to format 2. Format 1 stored no fault plan, so rebuild the plan from the history."""
    spec = dict(data["spec"])
    spec["workload"] = WORKLOADS.get(spec["workload"], spec["workload"])
    spec["target"] = TARGETS.get(spec["target"], spec["target"])
    swarm = spec.pop("swarm", None)
    if swarm is not None:
        world_fields = ("client_hosts", "service_ns", "reads_percent", "drawn")
        spec["world"] = {**{name: swarm[name] for name in world_fields}, **swarm["delays"]}
    environment = data["environment"]
    ports = {node: f"127.0.0.1:{port}" for node, port in environment.get("ports", {}).items()}
    return {
        **data,
        "spec": spec,
        "command": msgspec.convert(spec, Spec).command(),
        "plan": list(_plan_from_history(history(), spec["time_limit_s"]))
        if data.get("faults")
        else [],
        "environment": {
            "environment": environment["environment"],
            "simulated": environment["environment"] == "simulated",
            "addresses": environment.get("addresses", ports),
        },
    }


_STEPS: Final[Mapping[int, Callable[[Data, Callable[[], History]], Data]]] = {1: _upgrade_format_1}


def _plan_from_history(history: History, limit_s: float) -> Iterator[Data]:
    """Yield a plan entry for each fault that was injected before the time limit."""
    for began, ended in events.read(history.nemesis_pairs()).faults():
        at_s = began.time / 1e9
        if began.happened and began.ended is not None and at_s < limit_s:
            until_s = limit_s if ended is None else ended.time / 1e9
            yield {
                "at_s": at_s,
                "fault": began.what.fault,
                "arguments": _replay_arguments(began.what.fault, began.what.did),
                "until_s": max(until_s, at_s + 0.001),
            }


def _replay_arguments(fault: str, did: Data) -> Data:
    """Return the arguments that repeat a recorded fault.

    Arguments without a current equivalent are omitted, and so are chosen at random.
    """
    if fault.startswith("partition"):
        return {"kind": did["kind"], "grudge": _grudge_between_hosts(did)}
    if fault == "failover":
        return {"to": did["new"]}
    if fault == "pause-lease":
        lengths = [pause["ms"] for pause in did["pauses"]]
        return {"pauses_ms": lengths} if lengths else {}
    if fault == "power":
        return {"victim": did["nodes"][0]}
    if "node" not in did:
        return {}
    measures: Data = {name: did[name] for name in ("delay_ms", "percent", "ppm") if name in did}
    if "clock_ms" in did:
        measures["ms"] = round(did["clock_ms"])
    return {"victim": did["node"], **measures}


def _grudge_between_hosts(did: Data) -> dict[str, list[str]]:
    """Return the grudge of a format 1 partition: for each host, the hosts whose packets it drops.

    Individual processes are omitted, because a host was partitioned with all its processes.
    Partitions of the kinds `log`, `acks` and `az` keep their recorded grudge.
    """
    if did["kind"] in ("log", "acks", "az"):
        return dict(did["grudge"])
    hosts = re.compile(r"[nc]\d+")
    return {
        sink: [source for source in sources if hosts.fullmatch(source)]
        for sink, sources in did["grudge"].items()
        if hosts.fullmatch(sink)
    }


# --- results without reason codes

# The wording of releases up to 0.5. It is frozen: do not update it when a message changes.
_REASON_PATTERNS: Final = {
    Reason.INCOMPLETE_RUN: r"the run did not complete",
    Reason.OVERLOAD: r"the machine was overloaded",
    Reason.EVICTION: r"under maxmemory-policy",
    Reason.NO_GUARANTEE: r"the target guarantees nothing",
    Reason.BUDGET: r"the checker exceeded its",
    Reason.NOT_RECORDED: r"without a ledger of items",
    Reason.TOO_FEW_OPERATIONS: r"succeeded \(a verdict needs|but --require-ok is",
    Reason.INEFFECTIVE_FAULTS: r"the fault \S+ had no effect|but --require-fault asks",
}
_ALWAYS_FAILED: Final = (
    r"no (?P<f>\S+) operation succeeded \(a verdict needs (?P<needed>\d+)\)[^:;]*: "
    r"(?P<tried>\d[\d,]*) of (?P=tried) attempts ended with: (?P<error>[^;]*)"
)


def upgrade_results(results: Results) -> None:
    """Add the reason codes and evidence that earlier releases stated only in words, in place."""
    for name, check in results.claims.items():
        why, evidence = check.why, check.evidence
        if check.valid == UNKNOWN and not check.reasons:
            check.reasons = tuple(r for r, text in _REASON_PATTERNS.items() if re.search(text, why))
            failed = re.search(_ALWAYS_FAILED, why)
            if failed and int(failed["tried"].replace(",", "")) >= int(failed["needed"]):
                evidence["always_failed"] = {"operation": failed["f"], "error": failed["error"]}
        if name == "availability" and (began := re.search(r"longest began at (\d+\.\d+) s", why)):
            evidence.setdefault("longest_outage_at_s", float(began[1]))
        if name == "converged" and check.valid is True and "the workload ended" in why:
            evidence.setdefault("after_faults", False)


# --- the events of a history


def reports_lost_log(doubt: events.Doubt) -> bool:
    """Return whether an event is an earlier release's form of a blind spot in the server logs."""
    pattern = r"cannot read the server logs|the log file of \S+ was deleted"
    return re.match(pattern, doubt.what) is not None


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
