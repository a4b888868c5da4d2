"""What faults did, and what was measured of them, in sentences.

Each fault says what it did as data, see docs/faults.md. Those of users say whatever they like,
which is told as it is.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from harness.history.wording import described

_CLIENTS: Final = re.compile(r"c[0-9]+")  # hosts of clients
NAMES_MAX: Final = 4  # of several nodes; of more, three and the number of the others


class Told(NamedTuple):
    """A sentence without its end: `what` happened, and a `detail` that one can leave out."""

    what: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.what}, {self.detail}" if self.detail else self.what


class Did(Protocol):
    def told(self) -> Told: ...


def did(fault: str, details: Mapping[str, Any]) -> Told:
    """Return what a fault did: `n2 was promoted`, `8.7 kB behind`."""
    known = _DID.get("partition" if fault.startswith("partition") else fault)
    for kind in (_Commanded,) if known is None else (known,):
        with contextlib.suppress(msgspec.ValidationError):  # of a user's fault, or of an old run
            return msgspec.convert(details, kind).told()
    return Told(f"the fault {fault} began", described(details))


def measured(details: Mapping[str, Any]) -> str:
    """Return what was measured of a fault: `it blocked 283 kB of traffic`."""
    known = [_MEASURED[name](value) for name, value in details.items() if name in _MEASURED]
    others = {name: value for name, value in details.items() if name not in (*_MEASURED, *_SAID)}
    return ", ".join(each for each in (*known, described(others)) if each)


# --- parts of sentences


def listed(names: Sequence[str], most: int | None = None) -> str:
    """Return `n1, n2 and n3`. `most`: names to tell; of more, the number of the others."""
    if most is not None and len(names) > most:
        names = [*names[: most - 1], f"{len(names) - most + 1} others"]
    return " and ".join([", ".join(names[:-1]), names[-1]] if names[1:] else names)


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return `1 key`, `2,500 keys`. `plural`: the words for other counts than 1, if they are not
    the noun with an s."""
    return f"{count:,} {noun if count == 1 else plural or f'{noun}s'}"


def size(count: float) -> str:
    """Return a number of bytes: `8.7 kB`."""
    if count < 1000:
        return counted(round(count), "byte")
    for unit in ("kB", "MB"):
        count /= 1000
        if count < 1000:
            return f"{count:.{0 if count >= 100 else 1}f} {unit}"
    count /= 1000
    return f"{count:.1f} GB"


def lasting(ms: float) -> str:
    """Return a time: `465 ms`, `7.9 s`, `33 min`."""
    if ms < 1000:
        return f"{ms:.0f} ms"
    return f"{ms / 1000:.1f} s" if ms < 120_000 else f"{ms / 60_000:.0f} min"


def were(names: Sequence[str]) -> str:
    return f"{listed(names)} {'were' if names[1:] else 'was'}"


def replicas_match(names: Sequence[str]) -> str:
    """Return `replicas n1 and n3 match`, the start of a sentence."""
    return f"replicas {listed(names)} match" if names[1:] else f"replica {listed(names)} matches"


def cut_off(grudge: Mapping[str, Sequence[str]]) -> str:
    """Return which processes a partition parts. `grudge`: from whom each receives nothing."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for sink, sources in grudge.items():
        if sources:
            groups.setdefault(tuple(sorted(sources)), []).append(sink)
    flows = {sources: tuple(sorted(sinks)) for sources, sinks in groups.items()}
    told = []
    for sources, sinks in sorted(flows.items(), key=lambda flow: (len(flow[0]), flow)):
        one, other = _processes(sources), _processes(sinks)
        if len(sinks) > NAMES_MAX and {*sources, *sinks} >= grudge.keys():
            other = "all others"
        if flows.get(sinks) != sources:
            told.append(f"traffic from {one} to {other} was blocked")
        elif (len(sources), sources) < (len(sinks), sinks):
            are = "were" if sources[1:] or _CLIENTS.fullmatch(sources[0]) else "was"
            told.append(f"{one} {are} partitioned from {other}")
    return "; ".join(told) or "no link was blocked"


def _processes(names: Sequence[str]) -> str:
    """Return names, and whose they are if that are hosts of clients."""
    clients = "clients on " if all(map(_CLIENTS.fullmatch, names)) else ""
    return clients + listed(names, NAMES_MAX)


# --- what faults did


class _Victim(msgspec.Struct):
    node: str
    was_primary: bool = False

    @property
    def who(self) -> str:
        return f"{self.node}, the primary," if self.was_primary else self.node


class _Killed(_Victim):
    def told(self) -> Told:
        return Told(f"{self.who} was killed")


class _Restarted(_Victim):
    def told(self) -> Told:
        return Told(f"{self.who} was killed", "and restarted at once")


class _Paused(_Victim):
    def told(self) -> Told:
        return Told(f"{self.who} was paused")


class _Disconnected(_Victim):
    def told(self) -> Told:
        return Told(f"{self.who} was disconnected from the network")


class _KilledBehind(_Victim):
    paused: list[str] = []

    def told(self) -> Told:
        return Told(f"{self.who} was killed", f"while {were(self.paused)} paused")


class _PowerLost(msgspec.Struct):
    nodes: list[str]

    def told(self) -> Told:
        return Told(f"{listed(self.nodes)} lost power")


class _Pause(msgspec.Struct):
    node: str
    ms: float


class _Leases(msgspec.Struct):
    pauses: list[_Pause]

    def told(self) -> Told:
        nodes = (
            were([*dict.fromkeys(each.node for each in self.pauses)])
            if self.pauses
            else "no node was"
        )
        times = listed([lasting(each.ms) for each in self.pauses])
        return Told(f"{nodes} paused {counted(len(self.pauses), 'time')}", f"for {times}")


class _Promoted(msgspec.Struct):
    new: str | None = None
    old: str | None = None
    new_offset: int | None = None
    old_offset: int | None = None
    separated: bool = False

    def told(self) -> Told:
        if self.new is None:
            return Told("no node was promoted")
        detail = f"while partitioned from {self.old or 'the primary'}" if self.separated else ""
        if self.old_offset is not None and self.new_offset is not None:
            behind = self.old_offset - self.new_offset
            detail = f"{size(behind)} behind the old primary" if behind > 0 else "fully caught up"
        return Told(f"{self.new} was promoted", detail)


class _HandedOver(msgspec.Struct):
    how: str
    old: str | None = None
    asked_for: str | None = None

    def told(self) -> Told:
        whom = f"a planned failover{f' from {self.old}' if self.old else ''} was requested"
        return Told(whom, f"to {self.asked_for} ({self.how})" if self.asked_for else self.how)


class _Cut(msgspec.Struct):
    grudge: dict[str, list[str]]
    node: str | None = None
    deaf_ms: int | None = None

    def told(self) -> Told:
        if self.deaf_ms is not None:
            before = f"after the other direction was blocked for {lasting(self.deaf_ms)}"
            return Told(cut_off(self.grudge), before)
        return Told(
            cut_off(self.grudge), "" if self.node is None else f"and {self.node} was killed"
        )


class _Slowed(msgspec.Struct):
    node: str
    delay_ms: float
    only: str = ""
    way: str = "both"

    def told(self) -> Told:
        only = f"only {self.only}" if self.only else ""
        return Told(f"{_links(self.node, self.way)} were delayed by {lasting(self.delay_ms)}", only)


class _Lossy(msgspec.Struct):
    node: str
    percent: float
    way: str = "both"

    def told(self) -> Told:
        return Told(f"{_links(self.node, self.way)} lost {self.percent:g} % of their TCP segments")


class _Garbled(_Lossy):
    def told(self) -> Told:
        links = _links(self.node, self.way)
        return Told(f"{links} duplicated or reordered {self.percent:g} % of their packets")


class _Throttled(msgspec.Struct):
    node: str
    kb_per_s: float
    way: str = "both"

    def told(self) -> Told:
        return Told(f"{_links(self.node, self.way)} were throttled to {self.kb_per_s:g} kB/s")


class _Silent(msgspec.Struct):
    node: str

    def told(self) -> Told:
        return Told(f"the connections of {self.node} became half-open")


def _links(node: str, way: str) -> str:
    return f"the links { {'in': 'to', 'out': 'from'}.get(way, 'of') } {node}"


class _Reset(msgspec.Struct):
    node: str
    only: str = ""

    def told(self) -> Told:
        only = f"only {self.only}" if self.only else ""
        return Told(f"the connections of {self.node} were reset", only)


class _Drifted(msgspec.Struct):
    node: str
    ppm: float

    def told(self) -> Told:
        how = "fast" if self.ppm > 0 else "slow"
        return Told(f"the clock of {self.node} ran {abs(self.ppm) / 10_000:.2g} % too {how}")


class _Jumped(msgspec.Struct):
    node: str
    ms: float

    def told(self) -> Told:
        way = "ahead" if self.ms > 0 else "back"
        return Told(f"the clock of {self.node} jumped {lasting(abs(self.ms))} {way}")


class _SlowDisks(msgspec.Struct):
    fsync_ms: float

    def told(self) -> Told:
        return Told(f"every disk sync took {lasting(self.fsync_ms)}")


class _Stalled(msgspec.Struct):
    node: str
    sync_ms: float

    def told(self) -> Told:
        return Told(f"a disk sync on {self.node} stalled for {lasting(self.sync_ms)}")


class _Failed(msgspec.Struct):
    node: str
    fails: str

    def told(self) -> Told:
        what = {"sync": "failed a sync", "write": "was full"}.get(self.fails, "could not be read")
        return Told(f"the disk of {self.node} {what}")


class _Frozen(msgspec.Struct):
    node: str
    clock_ms: float

    def told(self) -> Told:
        return Told(f"{self.node} was frozen, including its clocks, for {lasting(-self.clock_ms)}")


class _Rewrote(msgspec.Struct):
    node: str

    def told(self) -> Told:
        return Told(f"{self.node} rewrote its append-only file")


class _Resynced(_Rewrote):
    def told(self) -> Told:
        return Told(f"the replicas of {self.node} were forced to resynchronize")


class _ReplicaMoved(msgspec.Struct):
    node: str
    left: str
    other: str = msgspec.field(name="for")

    def told(self) -> Told:
        return Told(f"replica {self.node} moved from {self.left} to {self.other}")


class _Ambush(msgspec.Struct):
    way: str
    node: str | None = None
    point: str = ""

    def told(self) -> Told:
        if self.node is None:
            return Told("a partition was set to start at a failpoint")
        return Told(f"{_links(self.node, self.way)} were blocked", f"just as {self.point}")


class _Wiped(msgspec.Struct):
    process: str

    def told(self) -> Told:
        return Told(f"{self.process} was killed", "and its disk was erased")


class _WipedBehind(msgspec.Struct):
    process: str
    behind: str
    cut_off: str

    def told(self) -> Told:
        others = f"while {self.behind} was lagging and {self.cut_off} was partitioned"
        return Told(f"{self.process} restarted with an empty disk", others)


class _DamagedBehind(_WipedBehind):
    file: str

    def told(self) -> Told:
        others = f"while {self.behind} was lagging and {self.cut_off} was partitioned"
        return Told(f"{self.process} restarted with a flipped bit in its file {self.file}", others)


class _Damaged(msgspec.Struct):
    process: str
    file: str

    def told(self) -> Told:
        return Told(f"{self.process} was killed", f"and a bit was flipped in its file {self.file}")


class _DamagedSnapshot(msgspec.Struct):
    file: str
    node: str

    def told(self) -> Told:
        return Told(
            "a bit was flipped in a snapshot", f"{self.file}, and {self.node} was restarted"
        )


class _Upgraded(msgspec.Struct):
    processes: list[str]

    def told(self) -> Told:
        return Told(f"{were(self.processes)} upgraded to the next version")


class _HeldBack(msgspec.Struct):
    node: str

    def told(self) -> Told:
        return Told(f"{self.node} paused all client writes")


class _Slept(msgspec.Struct):
    node: str
    ms: float

    def told(self) -> Told:
        return Told(f"{self.node} was blocked by DEBUG SLEEP for {lasting(self.ms)}")


class _Set(msgspec.Struct):
    node: str
    setting: str
    to: Any
    before: Any = msgspec.field(name="from", default=None)

    def told(self) -> Told:
        return Told(f"{self.setting} of {self.node} was set to {self.to}", f"from {self.before}")


class _Moved(msgspec.Struct):
    first: int
    last: int
    source: str
    target: str

    @property
    def slots(self) -> str:
        return f"slots {self.first} to {self.last} migrated from {self.source} to {self.target}"

    def told(self) -> Told:
        return Told(self.slots)


class _MovedAndKilled(_Moved):
    node: str
    was_primary: bool = False

    def told(self) -> Told:
        return Told(f"{self.node} was killed", f"while {self.slots}")


class _Left(msgspec.Struct):
    node: str
    left: str
    founded: str | None = None

    def told(self) -> Told:
        return Told(
            f"{self.node} left {self.left}",
            f"and formed the new shard {self.founded}" if self.founded else "",
        )


class _Commanded(msgspec.Struct):
    command: str
    said: str = ""

    def told(self) -> Told:
        return Told(
            f"the command “{self.command}” ran", f"and printed {self.said}" if self.said else ""
        )


_DID: Final[Mapping[str, type[Did]]] = {
    "kill": _Killed, "restart": _Restarted, "pause": _Paused, "disconnect": _Disconnected,
    "pause-and-kill": _KilledBehind, "power": _PowerLost, "power-all": _PowerLost,
    "pause-lease": _Leases, "failover": _Promoted, "takeover": _Promoted,
    "server-failover": _HandedOver, "partition": _Cut, "cut-and-kill": _Cut,
    "split-and-kill": _Cut, "slow": _Slowed, "lossy": _Lossy, "reset": _Reset,
    "clock-drift": _Drifted, "clock-jump": _Jumped, "slow-disk": _SlowDisks, "wipe": _Wiped,
    "damage": _Damaged, "damage-snapshot": _DamagedSnapshot, "upgrade": _Upgraded,
    "client-pause": _HeldBack, "debug-sleep": _Slept, "config-set": _Set, "move-slots": _Moved,
    "move-and-kill": _MovedAndKilled, "membership": _Left, "ambush": _Ambush,
    "damage-behind": _DamagedBehind,
    "wipe-behind": _WipedBehind, "garble": _Garbled, "throttle": _Throttled, "half-open": _Silent,
    "stalled-disk": _Stalled, "failing-sync": _Failed, "full-disk": _Failed,
    "unreadable-disk": _Failed, "clock-freeze": _Frozen, "rewrite": _Rewrote, "resync": _Resynced,
    "move-replica": _ReplicaMoved,
}  # fmt: skip


# --- what was measured


def _ended(code: int | None) -> str:
    if code is None:
        return ""
    return (
        f"the process died of signal {-code}"
        if code < 0
        else f"the process exited with code {code}"
    )


def _ahead(ms: float) -> str:
    return f"its clock was {lasting(abs(ms))} {'ahead' if ms > 0 else 'behind'}"


_SAID: Final = ("node", "nodes", "process", "by_link")  # by the sentence on what the fault did
_MEASURED: Final[Mapping[str, Callable[[Any], str]]] = {
    "bytes_held": lambda count: f"it blocked {f'{size(count)} of' if count else 'no'} traffic",
    "delayed_bytes": lambda count: f"it delayed {f'{size(count)} of' if count else 'no'} traffic",
    "lost_segments": lambda count: f"it dropped {counted(count, 'TCP segment')}",
    "ahead_ms": _ahead,
    "monotonic_clock": lambda clock: (
        f"only the wall clock was affected, because the server's monotonic clock is {clock}"
    ),
    "bypassed": lambda reasons: f"unsynced writes were kept ({'; '.join(reasons)})",
    "struck": lambda it: "" if it else "no node reached the failpoint",
    "exit_code": _ended,
    "outlived": lambda why: f"but {why}",
    "replied": lambda nodes: f"{listed(nodes)} replied during the pause",
    "away_ms": lambda ms: f"the node was down for {lasting(ms)}",
    "syncs": lambda count: f"it delayed {counted(count, 'disk sync')}",
    "lost_bytes": lambda count: (
        f"it discarded {f'{size(count)} of' if count else 'no'} unsynced data"
    ),
    "lost_names": lambda count: (
        f"it undid {counted(count, 'unsynced directory change')}" if count else ""
    ),
    "failed_calls": lambda count: f"{counted(count, 'disk operation')} failed",
    "gave_up": lambda did: "the process exited" if did else "",
    "full_syncs": lambda count: f"{counted(count, 'full synchronization')} began",
    "readmitted_ms": lambda ms: f"the process rejoined the quorum after {lasting(ms)}",
    "noticed": lambda was: f"the corruption was {'detected' if was else 'not detected'}",
    "connections": lambda count: f"it reset {counted(count, 'connection')}",
    "new": lambda node: (
        f"{node} became the primary" if node else "no other node became the primary"
    ),
    "repointed": lambda nodes: f"{listed(nodes)} switched to the new primary" if nodes else "",
    "took_ms": lambda ms: f"it took {lasting(ms)}",
    "was": lambda value: f"the value until then was {value}",
    "moves": lambda count: counted(count, "slot migration"),
    "taken_back": lambda count: f"{count} of them rolled back" if count else "",
    "goes_on": lambda _: "the last migration was still in progress",
    "joined": lambda shard: f"the node rejoined {shard}",
    "version": lambda version: f"the version is now {version}",
    "probe": lambda said: f"the probe {said}" if said else "the probe succeeded",
}
