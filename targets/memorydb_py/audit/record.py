"""The record of an audit, as a line of the history has it."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import zip_longest
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from harness.history.events import DifferentKey, Digests
from targets.memorydb_py.audit.collector import Collector
from targets.memorydb_py.audit.reconstruction import AuditableEngine, Replayed

# As many as fit into a line of the history:
SNAPSHOTS_TOLD = 15
MOVES_TOLD = 3
KEYS_TOLD = 3  # of each node and snapshot
SNAPSHOTS_WITH_KEYS = 5
BYTES_WITH_KEYS = 3000
REASON = 80  # characters of why a node does not show its keys


class Stored(NamedTuple):
    """A snapshot. `n`: its position. `digest`: of its data, or, without data, why it can't be
    read."""

    n: int
    digest: str
    data: AuditableEngine | None = None


class Look(NamedTuple):
    """What was found at one time. `trimmed`: the last entry that no copy of the log has. `nodes`:
    the digest of each. `log`: what the log makes."""

    trimmed: int
    nodes: Mapping[str, str]
    snapshots: Mapping[str, Stored]
    log: Replayed

    @property
    def wrong_nodes(self) -> list[str]:
        return [node for node, digest in self.nodes.items() if digest != self.log.digest]

    @property
    def wrong_snapshots(self) -> list[tuple[str, Stored]]:
        made = self.log.digests
        return [
            (name, its) for name, its in self.snapshots.items() if its.digest != made.get(its.n)
        ]


class Unlike(NamedTuple):
    """Keys that are not as the log makes them: how many, and the first ones in words."""

    number: int
    told: list[DifferentKey]


ALIKE = Unlike(0, [])


def recorded(
    shard: str, collector: Collector, found: Look, unlike: Mapping[str, Unlike | str]
) -> Digests:
    """Return the record of an audit. `unlike`: by node and snapshot, or why that is not known."""
    copies = collector.copies
    snapshots = {
        name: (its.digest, found.log.digests.get(its.n)) for name, its in found.snapshots.items()
    }
    differing_first = sorted(snapshots.items(), key=lambda item: item[1][0] == item[1][1])
    record = Digests(
        shard=shard,
        nodes=dict(found.nodes),
        replay=found.log.digest,
        copies=collector.entries(),
        compared=copies.compared(),
        differing=copies.differing[:20],
        entries=copies.last,
        trimmed=found.trimmed,
        snapshots=dict(differing_first[:SNAPSHOTS_TOLD]),
    )
    hidden = {node: why[:REASON] for node, why in unlike.items() if isinstance(why, str)}
    if hidden:
        record = replace(record, hidden=hidden)
    known = {holder: its for holder, its in unlike.items() if isinstance(its, Unlike) and its.told}
    return _with_keys(record, known) if known else record


def _with_keys(record: Digests, unlike: Mapping[str, Unlike]) -> Digests:
    """Return the record with the number of keys that differ, and as many of them as fit into its
    line: first one of each node and snapshot."""
    record = replace(
        record,
        snapshots=dict(list(record.snapshots.items())[:SNAPSHOTS_WITH_KEYS]),
        unlike={holder: its.number for holder, its in unlike.items()},
    )
    for each in zip_longest(*(its.told for its in unlike.values())):
        for key in filter(None, each):
            longer = replace(record, keys=[*record.keys, key])
            if len(msgspec.json.encode(longer)) > BYTES_WITH_KEYS:
                return record
            record = longer
    return record
