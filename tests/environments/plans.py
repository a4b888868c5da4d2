"""Explicit fault plans for runs on real servers, so that no test depends on a seed.

The times exclude the time that injecting and healing take, because `whole_plan.py` stops the plan's
clock during both.
"""

import json
from pathlib import Path
from typing import Any

# A run that a busy machine has slowed down continues until it has tested enough.
OVERTIME = "--overtime", "90"
PRIMARY = {"victim": "primary"}
AZS, REPLICAS = ["az1", "az2", "az3"], ["replica 1", "replica 2"]


def partition_arguments(kind: str, one: str, others: list[str]) -> dict[str, object]:
    """Return the arguments of a partition that isolates `one` from `others` in both directions."""
    return {"kind": kind, "grudge": {one: others, **{other: [one] for other in others}}}


# Most faults act on the primary, where clients and replicas are sure to notice them. The arguments
# of a fault that is missing here are generated from the seed.
ARGUMENTS = {
    **dict.fromkeys(
        ("kill", "pause", "power", "full-disk", "half-open", "disconnect", "reset", "client-pause"),
        PRIMARY,
    ),
    "move-replica": {"replica": "replica 1 of s3", "to": "primary of s1"},  # s3 has the first key
    "evict": {"victim": "replica 1"},
    "slow": {**PRIMARY, "delay_ms": 20},
    "lossy": {**PRIMARY, "percent": 50},
    "garble": {**PRIMARY, "percent": 50},
    "clock-jump": {**PRIMARY, "ms": 1000},
    "debug-sleep": {**PRIMARY, "ms": 300},
    "slow-disk": {"fsync_ms": 10},
    "partition-log": partition_arguments("log", "primary", AZS),
    "partition-az": partition_arguments("az", "az1", AZS[1:]),
    "partition-one-way": {"kind": "one-way", "grudge": {each: ["primary"] for each in REPLICAS}},
}
# The time before the first fault, of each fault, between faults, and after the last fault.
FIRST_S, LENGTH_S, GAP_S, LAST_S = 0.8, 0.9, 0.2, 0.8


def plan_options(folder: Path, plan: list[dict[str, Any]], limit_s: float) -> tuple[str, ...]:
    """Write a plan to a folder; return the options of a short run that follows it."""
    file = folder / "plan.json"
    file.write_text(json.dumps(plan))
    return "--plan", str(file), "--time-limit", f"{limit_s:.1f}", "--rate", "200", "--seed", "1"


def sequential_plan(folder: Path, *faults: str, length_s: float = LENGTH_S) -> tuple[str, ...]:
    """Return the options of a run that injects and heals each fault once, one after another."""
    plan: list[dict[str, Any]] = []
    for i, fault in enumerate(faults):
        at_s = FIRST_S + i * (length_s + GAP_S)
        arguments = {"arguments": ARGUMENTS[fault]} if fault in ARGUMENTS else {}
        plan.append({"at_s": at_s, "until_s": at_s + length_s, "fault": fault, **arguments})
    limit_s = FIRST_S + len(faults) * (length_s + GAP_S) + LAST_S
    return plan_options(folder, plan, limit_s)


def sequential_fault_options(
    folder: Path, *faults: str, length_s: float = LENGTH_S
) -> tuple[str, ...]:
    """Return `sequential_plan` with `set`, the workload that needs the fewest operations."""
    # A full disk has no effect until the writes have filled the last block of a file.
    padding = ("--value-size", "500") if "full-disk" in faults else ()
    return "--workload", "set", *padding, *sequential_plan(folder, *faults, length_s=length_s)


def lossy_failover(
    folder: Path, replicas: list[str] = REPLICAS, at_s: float = 1
) -> tuple[str, ...]:
    """Return the options of a run that promotes a replica while the primary is partitioned from it
    and still acknowledges writes."""
    times = {"at_s": at_s, "until_s": at_s + 2.5}
    plan: list[dict[str, Any]] = [
        {
            **times,
            "fault": "partition-primary",
            "arguments": partition_arguments("primary", "primary", replicas),
        },
        {**times, "at_s": at_s + 1.5, "fault": "failover", "arguments": {"to": "replica 1"}},
    ]
    return plan_options(folder, plan, at_s + 3.5)


def application_failover(folder: Path, replicas: list[str] = REPLICAS) -> tuple[str, ...]:
    """Return `lossy_failover` for an application, which has its own rate and duration."""
    return lossy_failover(folder, replicas, at_s=0.5)[:2]
