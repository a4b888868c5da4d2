"""Reads a run's folder; see "The history" in docs/reference/results.md. Times are in seconds."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

NS = 1e9
READS = ("read", "contains")


@dataclass(frozen=True, eq=False)
class Operation:
    """An invocation with its completion.

    Attributes:
        to: The node that the client chose, or None for the primary.
        node: The node that replied.
        is_final: The operation is one of the final reads.
    """

    process: int
    f: str
    key: Any
    argument: Any
    result: Any
    sent: float
    done: float
    ok: bool
    is_unknown: bool
    error: str
    to: str | None
    node: str | None
    role: str | None
    framing: str | None
    how: str | None
    is_final: bool

    @property
    def is_read(self) -> bool:
        return self.f in READS

    @property
    def wrote(self) -> bool:
        """Whether the operation is an acknowledged write, unlike a mismatched compare-and-set."""
        is_mismatch = self.ok and self.f.startswith("cas") and self.result[2] != self.argument[0]
        return self.ok and not self.is_read and not is_mismatch


@dataclass(frozen=True)
class Fault:
    """A fault that was injected at `began`, was complete at `in_effect`, and healed at `ended`."""

    name: str
    began: float
    in_effect: float
    healing: float
    ended: float
    did: dict[str, Any]


class History:
    """The operations and events of a run.

    Attributes:
        operations: All operations with the final reads, in the order of their completion.
        load: The operations without the final reads.
        shard_of_node: The shard to which each node belonged at the start.
    """

    def __init__(self, folder: Path) -> None:
        self.record = json.loads((folder / "test.json").read_text())
        self.spec = self.record["spec"]
        self.operations: list[Operation] = []
        self.events: list[tuple[dict[str, Any], dict[str, Any]]] = []
        pending, is_final = {}, False
        for line in map(json.loads, (folder / "history.jsonl").read_text().splitlines()):
            if line["type"] == "invoke":
                pending[line["process"], line["f"]] = line
            elif line["process"] == "nemesis":
                self.events.append((pending.pop(("nemesis", line["f"])), line))
                is_final |= line["f"] == "final"
            else:
                call = pending.pop((line["process"], line["f"]))
                self.operations.append(_operation(call, line, is_final))
        self.load = [op for op in self.operations if not op.is_final]
        shards = self.record["found"]["shards"]
        self.shard_of_node = {node: each["name"] for each in shards for node in each["nodes"]}
        self._shard_of_key = {
            op.key: self.shard_of_node[op.node] for op in self.operations if op.ok and op.node
        }

    @property
    def is_application(self) -> bool:
        return self.spec["application"] is not None

    @property
    def duration(self) -> float:
        """The planned duration, or less if the clients stopped earlier."""
        return min(self.spec["time_limit_s"], self.time("heal"))

    def shard(self, op: Operation) -> str:
        return self._shard_of_key.get(op.key, "s1")

    def values(self, event: str) -> list[Any]:
        return [end.get("value") for _, end in self.events if end["f"] == event]

    def time(self, event: str) -> float:
        return next(end["time"] for _, end in self.events if end["f"] == event) / NS

    def faults(self) -> list[Fault]:
        stops = {
            begin["value"]["number"]: (begin["time"] / NS, end["time"] / NS)
            for begin, end in self.events
            if begin["f"].startswith("stop-")
        }
        return [
            Fault(
                begin["f"].removeprefix("start-"),
                begin["time"] / NS,
                end["time"] / NS,
                *stops[begin["value"]["number"]],
                end["value"]["did"],
            )
            for begin, end in self.events
            if begin["f"].startswith("start-") and "did" in end.get("value", {})
        ]


def _operation(call: dict[str, Any], reply: dict[str, Any], is_final: bool) -> Operation:
    key, argument = call["value"]
    return Operation(
        process=call["process"],
        f=call["f"],
        key=key,
        argument=argument,
        result=reply["value"][1] if reply["type"] == "ok" else None,
        sent=call["time"] / NS,
        done=reply["time"] / NS,
        ok=reply["type"] == "ok",
        is_unknown=reply["type"] == "info",
        error=reply.get("error", ""),
        to=call.get("node"),
        node=reply.get("node"),
        role=reply.get("role"),
        framing=reply.get("framing"),
        how=reply.get("how"),
        is_final=is_final,
    )
