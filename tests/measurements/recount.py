"""Recounts a run's headline figures from its history.jsonl. It imports nothing of the harness."""

import json
import math
from itertools import pairwise

SECOND = 10**9
READS = ("read", "contains")
NO_OUTAGE = ("WATCH abort", "MOVED ", "ASK ", "not sent")


class Recount:
    """The operations of `register`, `set` or `replica-reads`, each with the time it was `sent`."""

    def __init__(self, folder):
        self.operations, self.final, self.events, pending = [], [], {}, {}
        for line in map(json.loads, (folder / "history.jsonl").read_text().splitlines()):
            if line["process"] == "nemesis":
                self.events.setdefault(line["f"], []).append(line)
            elif line["type"] == "invoke":
                pending[line["process"]] = line
            else:
                invoke = pending.pop(line["process"])
                line |= {
                    "sent": invoke["time"],
                    "to": invoke.get("node"),
                    "ok": line["type"] == "ok",
                }
                line |= {"key": invoke["value"][0], "argument": invoke["value"][1]}
                (self.final if "final" in self.events else self.operations).append(line)
        on_primary = [op for op in self.operations if op["to"] is None]
        self.reads = [op for op in on_primary if op["f"] in READS]
        self.writes = [op for op in on_primary if op["f"] not in READS and not _is_mismatch(op)]
        self.acknowledged = [op for op in self.writes if op["ok"]]

    def _values(self, event):
        return [line["value"] for line in self.events.get(event, ()) if line["type"] == "info"]

    def lost(self):
        """Return the acknowledged elements that the primary's final reads lack."""
        final = {op["key"]: op["value"][1] for op in self.final if op["ok"] and op["to"] is None}
        return [op for op in self.acknowledged if op["argument"] not in final[op["key"]]]

    def available(self, operations, seconds, lost=()):
        """Return the share of time outside the periods from a failure to the next success."""
        lost, end = {op["index"] for op in lost}, seconds * SECOND
        operations = [op for op in operations if not op.get("error", "").startswith(NO_OUTAGE)]
        served = [op for op in operations if op["ok"] and op["index"] not in lost]
        failed = [op for op in operations if not op["ok"] or op["index"] in lost]
        down = 0
        for since, until in pairwise([0, *(op["time"] for op in served), math.inf]):
            # A request that hangs while later ones succeed does not show an outage.
            newest = max((op["sent"] for op in served if op["time"] <= since), default=0)
            sent = [op["sent"] for op in failed if op["sent"] >= newest and op["time"] > since]
            down += max(0, min(until, end) - max(since, min(sent, default=math.inf)))
        return 1 - down / end

    def replica_reads(self):
        """Return the writes that each successful read missed, and the number of failed reads."""
        if samples := [read for each in self._values("replica-samples") for read in each["reads"]]:
            reads = [read for read in samples if not read.get("final")]
            served = [r for r in reads if "error" not in r and r.get("role") != "primary"]
            return [self._newer_writes(r) for r in served], sum("error" in r for r in reads)
        served = [op for op in self.operations + self.final if op["to"] and op["ok"]]
        missed = [
            [w for w in self._writes_before(read) if w["argument"] not in read["value"][1]]
            for read in served
            if read.get("role") == "replica"
        ]
        failed = [op for op in self.operations if op["to"] and not op["ok"]]
        return missed, sum(not self._is_primary(op["to"], op["sent"]) for op in failed)

    def _writes_before(self, read):
        return [
            w for w in self.acknowledged if w["key"] == read["key"] and w["time"] < read["sent"]
        ]

    def _newer_writes(self, read):
        """Return the writes to a register that began after the value that was read was written."""
        same = (
            w for w in self.writes if (w["key"], _written(w)) == (read["key"], read.get("value"))
        )
        source = next(same, None)
        written = (
            -1 if source is None else source["time"] if source["ok"] else self._first_seen(read)
        )
        return [w for w in self._writes_before(read) if w["sent"] > written]

    def _first_seen(self, read):
        reads = (r for each in self._values("replica-samples") for r in each["reads"])
        same = (r for r in reads if (r["key"], r.get("value")) == (read["key"], read["value"]))
        return next(same)["replied"]

    def _is_primary(self, node, time):
        changes = self._values("primaries")[0]["changes"]
        return node in {shard: name for since, shard, name in changes if since <= time}.values()

    def at_risk(self):
        """Return the writes that a promoted replica may have lacked; see results.md."""
        terms, found = {}, set()
        for since, shard, node in self._values("primaries")[0]["changes"]:
            own = terms.setdefault(shard, [])
            if node is not None and node not in [name for _, name in own[-1:]]:
                own.append((since, node))
        for own in terms.values():
            for at, ((_, old), (promoted, new)) in enumerate(pairwise(own), 1):
                start = (
                    min(self._behind_since(new, promoted), self._stopped(old, promoted)) - SECOND
                )
                until = next((since for since, node in own[at:] if node == old), math.inf)
                while at and own[at - 1][1] != new:  # each term since `new` was last the primary
                    at -= 1
                    first = max(start, own[at - 1][0] if at else 0)
                    writes = (w for w in self.acknowledged if w["node"] == own[at][1])
                    found |= {w["index"] for w in writes if first <= w["time"] < until}
                    until = own[at][0]
        return found

    def _behind_since(self, replica, promoted):
        (lag,) = self._values("lag")
        samples = [each for each in zip(lag["times"], lag["behind"][replica]) if each[0] < promoted]  # noqa: B905
        level = max((time for time, behind in samples if behind == 0), default=None)
        return 0 if level is None else min((t for t, _ in samples if t > level), default=promoted)

    def _stopped(self, old, promoted):
        """Return the old primary's last reply if writes failed afterwards, else the promotion."""
        writes = [op for op in self.operations if op["to"] is None and op["f"] not in READS]
        times = (w["time"] for w in writes if w["ok"] and w["node"] == old and w["time"] < promoted)
        last = max(times, default=promoted)
        return (
            last if any(not w["ok"] and last < w["sent"] <= promoted for w in writes) else promoted
        )


def _written(op):
    return op["argument"][1] if op["f"].startswith("cas") else op["argument"]


def _is_mismatch(op):
    return op["ok"] and op["f"].startswith("cas") and op["value"][1][2] != op["argument"][0]
