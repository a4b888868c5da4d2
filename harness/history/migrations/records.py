"""Converts a stored test.json to the current format, and identifies the release that wrote it.

The format number in test.json applies to all files of a run. Each step converts plain data to the
next format before it is decoded. Format 1 had no number and no plan.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.errors import UsageError
from harness.history import events
from harness.history.fault_table import BUILT_IN
from harness.history.operations import History
from harness.history.record import FORMAT, RELEASE, RunRecord
from harness.inputs.name_migrations import RENAMED
from harness.spec import Spec

Data = dict[str, Any]

# Maps the target names of the first release to the current names.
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
# Releases 0.1 to 0.3 stored this version. The first of them also stored its default timeout.
STORED_DEFAULT_TIMEOUT: Final = "0.1.0", "1.0"


def reject_newer_format(path: Path, found: object, known: int, otherwise: str = "") -> None:
    """Raise `UsageError` if a file's format is too new. `otherwise` is appended to the advice."""
    if isinstance(found, int) and found > known:
        raise UsageError(
            f"{path} was written by a later version of harness (format {found}, this one reads "
            f"{known}): update harness{otherwise}"
        )


def release_of(record: RunRecord) -> str:
    """Return the version of the harness that made a run; empty if the run does not state it."""
    return record.versions.get("consistency-harness", "")


def is_of_another_release(record: RunRecord) -> bool:
    """Return whether a run's stored results may have another form or meaning than today's."""
    return release_of(record) != RELEASE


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
    spec["workload"] = RENAMED["harness.workloads"].get(spec["workload"], spec["workload"])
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
