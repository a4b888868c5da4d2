"""Generates the scenarios of the workload `blocking`."""

import itertools
import random
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from harness.plugins.fuzzers.blocking.records import (
    GROUP,
    KEYS,
    LONG_COMMAND,
    Acknowledgement,
    Linger,
    Migration,
    Probe,
    Waiter,
    Wakeup,
)
from harness.plugins.fuzzers.generation.values import chance, pick
from harness.redis.requirements import missing_among

TYPES: Final = ("list", "zset", "stream")
TIMEOUT_MS: Final = 140
# A server that restarts the timeout when it wakes a client in vain is late by this delay.
CHANGE_DELAY_MS: Final = 70
WAIT_MS: Final = 30
PROBES: Final = 24  # per migration

# In templates, {key} is the main key, {other} any key, {keys} {n} keys, and {new} a unique number.
BLOCKING: Final = {
    "list": (
        "BLPOP {keys} {s}",
        "BRPOP {keys} {s}",
        "BLMPOP {s} {n} {keys} {side} COUNT {count}",
        "BLMOVE {key} {other} {side} LEFT {s}",
        "BLMOVE {key} {other} {side} RIGHT {s}",
        "BRPOPLPUSH {key} {other} {s}",
    ),
    "zset": (
        "BZPOPMIN {keys} {s}",
        "BZPOPMAX {keys} {s}",
        "BZMPOP {s} {n} {keys} MIN COUNT {count}",
        "BZMPOP {s} {n} {keys} MAX COUNT {count}",
    ),
    "stream": ("XREAD COUNT {count} BLOCK {ms} STREAMS {keys} {ids}",),
    "group": (
        "XREADGROUP GROUP {group} c{count} COUNT {count} BLOCK {ms} STREAMS {keys} {ids}",
        "XREADGROUP GROUP {group} c{count} COUNT {count} BLOCK {ms} NOACK STREAMS {keys} {ids}",
    ),
}
ADDITIONS: Final = {
    "list": ("RPUSH {key} e{new}", "LPUSH {key} e{new} f{new}", "RPUSH {key} e{new} f{new} g{new}"),
    "zset": ("ZADD {key} {new} e{new}", "ZADD {key} {new} e{new} -{new} f{new}"),
    "stream": ("XADD {key} {new}-0 f v",),
    "string": ("SET {key} {new}",),
}
TYPED_CHANGES: Final = {
    "list": (
        "LMOVE {other} {key} {side} LEFT",
        "SORT {other} ALPHA STORE {key}",
        "LPOP {key} {count}",
        "LTRIM {key} 1 0",
        "LPUSHX {key} e{new}",
        "LSET {key} 0 e{new}",
        "LMPOP 1 {key} {side}",
        "RPOPLPUSH {other} {key}",
        "RPOP {key}",
        "RPUSHX {key} e{new}",
        "LREM {key} 0 e{count}",
        "LINSERT {key} BEFORE e{count} e{new}",
        "SORT {other} BY nosort STORE {key}",
    ),
    "zset": (
        "ZUNIONSTORE {key} 1 {other}",
        "ZINTERSTORE {key} 1 {other}",
        "ZDIFFSTORE {key} 1 {other}",
        "ZRANGESTORE {key} {other} 0 -1",
        "ZINCRBY {key} 1 e{new}",
        "ZPOPMIN {key} {count}",
        "ZREMRANGEBYRANK {key} 0 -1",
        "GEOADD {key} 1 1 e{new}",
        "ZREM {key} e{count}",
        "ZADD {key} XX 1 e{new}",
        "ZADD {key} INCR 1 e{new}",
        "ZMPOP 1 {key} MAX",
        "ZREMRANGEBYSCORE {key} 0 inf",
        "GEORADIUS {other} 1 1 30000 km STORE {key}",
        "GEOSEARCHSTORE {key} {other} FROMLONLAT 1 1 BYRADIUS 30000 km",
    ),
    "stream": (
        "XGROUP DESTROY {key} {group}",
        "XGROUP CREATE {key} {group} $ MKSTREAM",
        "XTRIM {key} MAXLEN 0",
        "XADD {key} MAXLEN 0 {new}-0 f v",
        "XGROUP DELCONSUMER {key} {group} c{count}",
        "XGROUP SETID {key} {group} 0",
        "XGROUP SETID {key} {group} $",
        "XDEL {key} {count}-0",
        "XSETID {key} {new}-0",
        "XADD {key} NOMKSTREAM {new}-0 f v",
        "XTRIM {key} MINID {new}",
        "XREADGROUP GROUP {group} c{count} COUNT 1 STREAMS {key} >",
    ),
}
GENERIC_CHANGES: Final = (
    "DEL {key}", "UNLINK {key}", "SET {key} {new}", "RENAME {other} {key}", "RENAME {key} {other}",
    "RENAMENX {other} {key}", "COPY {other} {key}", "COPY {other} {key} REPLACE", "PERSIST {key}",
    "PEXPIRE {key} 0", "EXPIRE {key} 100000", "RESTORE {key} 0 dump{other} REPLACE",
    "RESTORE {key} 0 dump{other}", "RESTORE {key} 1 dump{other} REPLACE ABSTTL", "TOUCH {key}",
    "SUNIONSTORE {key} {other}", "SETNX {key} {new}", "FLUSHDB {sync}", "FLUSHALL {sync}",
    "MSET {key} {new} {other} {new}", "SETEX {key} 100000 {new}",
    "BITOP OR {key} {other}", "SINTERSTORE {key} {other}", "ZUNIONSTORE {key} 1 {other}",
    "SORT {other} ALPHA STORE {key}", "GETDEL {key}", "GETEX {key} PXAT 1", "RENAME {key} {key}",
)  # fmt: skip
DATABASE_CHANGES: Final = (
    "SWAPDB 0 1",
    "SWAPDB 1 0",
    "MOVE {key} {other_db}",
    "COPY {other} {key} DB {other_db} REPLACE",
)
AWAITED_WRITES: Final = (
    "INCR @a",
    "INCR @a; GET @a",
    "MULTI; INCR @a; EXEC",
    "EVAL redis.call('INCR',KEYS[1]) 1 @a",
)
PROBE_COMMANDS: Final = (
    "EXISTS {keys}",
    "MGET {keys}",
    "TOUCH {keys}",
    "LMPOP {n} {keys} LEFT",
    "SETRANGE {key} -1 x",
    "EVAL return {n} {keys}",
    "SPUBLISH {key} m",
)
_TEMPLATES: Final = itertools.chain(
    *BLOCKING.values(), *TYPED_CHANGES.values(), GENERIC_CHANGES, PROBE_COMMANDS, ["SSUBSCRIBE"]
)
TEMPLATE_COMMANDS: Final = " ".join(sorted({each.split()[0] for each in _TEMPLATES}))
PAUSING: Final = "CLIENT|PAUSE SCAN EVAL_RO"  # a pause would postpone EVAL


class Features(NamedTuple):
    """The properties of the servers that scenarios depend on.

    Attributes:
        flushes_alone: Whether flushes must stay out of transactions and scripts.
        moves_slots: Whether scenarios may migrate their slots.
        missing: The commands that the servers lack or that the user has excluded.
    """

    is_cluster: bool = False
    has_waitaof: bool = False
    flushes_alone: bool = False
    moves_slots: bool = False
    missing: frozenset[str] = frozenset()

    @property
    def databases(self) -> int:
        return 1 if self.is_cluster else 2


class ScenarioGenerator:
    """Generates one scenario, mostly for a single data type so that its commands interact."""

    def __init__(self, rng: random.Random, features: Features) -> None:
        self._rng = rng
        self._features = features
        self._main_type = pick(rng, TYPES)
        self._numbers = itertools.count(1)
        self._types: dict[str, str] = {}  # by key; `group` is a stream with the consumer group

    def wakeup(self) -> Wakeup:
        rng, features = self._rng, self._features
        setup = [command for db in range(features.databases) for command in self._populate(db)]
        stale = self._some_keys() if chance(rng, 25) else []
        self._types = {key: type for key, type in self._types.items() if key not in stale}
        expiring = self._some_keys() if chance(rng, 8) else []
        # Readers of streams are the clients that a server most often wakes in vain.
        is_timed = not expiring and chance(rng, 16 if self._main_type == "stream" else 4)
        pause: Any = "primary" if chance(rng, 30 if stale or expiring else 4) else ""
        if not (pause or stale or expiring) and chance(rng, 3):
            pause = "replicas"
        if missing_among(PAUSING if pause == "primary" else "CLIENT|PAUSE", features.missing):
            pause = ""
        db = rng.randrange(features.databases)
        waiters = [
            self._waiter(db if chance(rng, 75) else 0, is_timed, waits=pause == "replicas")
            for _ in range(rng.randint(3, 8))
        ]
        keys = [key[1:] for w in waiters for key in w.keys * (3 if w.blocks else 1)]
        change = self._changes(db, keys, in_vain=chance(rng, 40 if is_timed else 5))
        delay_ms = CHANGE_DELAY_MS if is_timed else 0
        if expiring and chance(rng, 50):
            change, delay_ms = [], pick(rng, (-4, -1, 0, 1, 1, 2))
        elif expiring:
            delay_ms = 1
        forms: Any = ("transaction", "script")
        if len(change) < 2:
            forms += ("plain",) * 3
        if features.flushes_alone and (flushes := [c for c in change if c.startswith("FLUSH")]):
            change, forms = flushes[:1], ("plain",)
        release: Any = pick(rng, ("TIMEOUT", "ERROR"))
        form = pick(rng, forms)
        if change and form != "plain" and chance(rng, 15):  # where it must not block
            change.append(self._blocking_command(pick(rng, ("list", "zset")), keys[:1], 0))
        return Wakeup(setup, waiters, change, db, form, stale, expiring, delay_ms, pause, release)

    def acknowledgement(self) -> Acknowledgement:
        rng, count = self._rng, self._rng.randint(2, 6)
        return Acknowledgement(
            writes=[pick(rng, AWAITED_WRITES).split("; ") for _ in range(count)],
            waits=[self._wait_command(pick(rng, (0, 1, 1, 1, 2))) for _ in range(count)],
            order=rng.sample(range(count), count),
            paused_replicas=rng.randint(0, 4),
            pause_before=rng.randrange(count),
            resumes=chance(rng, 65),
        )

    def _wait_command(self, replicas: int) -> str:
        if self._features.has_waitaof and chance(self._rng, 50):
            return f"WAITAOF {self._rng.randrange(2)} {replicas} {WAIT_MS}"
        return f"WAIT {replicas} {WAIT_MS}"

    def linger(self) -> Linger:
        """Return clients that wait for the absent key `@a`, or for the stream `@b`."""
        on_replica = chance(self._rng, 25)
        commands = [
            self._blocking_command(type, ["@b" if type == "group" else "@a"], 0)
            for type in (["stream"] if on_replica else BLOCKING)
        ]
        if self._features.is_cluster and "SSUBSCRIBE" not in self._features.missing:
            commands.append("SSUBSCRIBE @a")
        moves_slot = self._features.moves_slots and chance(self._rng, 50)
        return Linger(commands, "GET @c" if on_replica else "DEL @c", on_replica, moves_slot)

    def migration(self) -> Migration:
        rng = self._rng
        probes = []
        for _ in range(PROBES):
            keys = [pick(rng, KEYS) for _ in range(rng.randint(1, 3))]
            node: Any = pick(rng, ("source", "target"))
            asking: Any = pick(rng, ("no", "yes", "yes", "spent"))
            command = self._fill(self._template(PROBE_COMMANDS), keys)
            probes.append(Probe(node, command, asking, chance(rng, 30)))
        existing, migrated, queued = (rng.sample(KEYS, rng.randint(1, n)) for n in (3, 2, 2))
        stale = [key for key in existing if chance(rng, 30)]
        return Migration(existing, migrated, queued, pick(rng, KEYS), probes, stale)

    def _template(self, templates: Sequence[str]) -> str:
        """Choose a template, if possible without a missing command."""
        missing = self._features.missing
        usable = [each for each in templates if missing.isdisjoint(each.split())]
        return pick(self._rng, usable or templates)

    def _fill(self, template: str, keys: list[str], **fields: Any) -> str:
        rng = self._rng
        return template.format(
            key=keys[0],
            keys=" ".join(keys),
            n=len(keys),
            other=pick(rng, KEYS),
            group=GROUP,
            new=next(self._numbers),
            side=pick(rng, ("LEFT", "RIGHT")),
            count=rng.randint(1, 3),
            sync=pick(rng, ("SYNC", "ASYNC")),
            **fields,
        )

    def _type(self) -> str:
        return self._main_type if chance(self._rng, 85) else pick(self._rng, TYPES)

    def _some_keys(self) -> list[str]:
        return [key for key in self._types if chance(self._rng, 60)]

    def _populate(self, db: int) -> list[str]:
        rng, commands = self._rng, [f"SELECT {db}"]
        for key in KEYS:
            type = "string" if chance(rng, 10) else self._type()
            if chance(rng, 70 if type == "stream" else 40):
                commands.append(self._fill(pick(rng, ADDITIONS[type]), [key]))
                if type == "stream" and chance(rng, 80):
                    type, start = ("group", "$") if chance(rng, 80) else ("stream", "0")
                    commands.append(f"XGROUP CREATE {key} {GROUP} {start}")
                self._types[f"{db}{key}"] = type
        return commands

    def _waiter(self, db: int, is_timed: bool, *, waits: bool) -> Waiter:
        rng, type = self._rng, self._type()
        type = "group" if type == "stream" and chance(rng, 65) else type
        blocks_on = {"group": ["group"], "stream": ["", "stream", "group"]}.get(type, [""])
        usable = [key for key in KEYS if self._types.get(f"{db}{key}", "") in blocks_on]
        if not usable or chance(rng, 40):
            name = "WATCH" if chance(rng, 80) else "EXISTS"
            return Waiter(" ".join([name, *rng.sample(KEYS, pick(rng, (1, 1, 2)))]), db)
        keys = [pick(rng, usable) for _ in range(pick(rng, (1, 1, 2, 3)))]
        if type in ("stream", "group"):  # a stream that is named twice would be read twice
            keys = list(dict.fromkeys(keys))
        timeout_ms = TIMEOUT_MS if is_timed and chance(rng, 80) else 0
        then = "PING" if chance(rng, 25) else ""
        if then and chance(rng, 2):  # rare, because a missing reply takes seconds to prove
            then = LONG_COMMAND
        if waits and type != "stream":
            then = self._wait_command(1)
        elif type == "list" and not is_timed and chance(rng, 20):
            then = self._fill("RPUSH {other} e{new}", keys)
        return Waiter(self._blocking_command(type, keys, timeout_ms), db, timeout_ms, then)

    def _blocking_command(self, type: str, keys: list[str], ms: int) -> str:
        id = ">" if type == "group" else pick(self._rng, ("$", "$", "99-0"))
        template = self._template(BLOCKING[type])
        return self._fill(template, keys, ids=" ".join([id] * len(keys)), ms=ms, s=f"{ms / 1000:g}")

    def _changes(self, db: int, keys: list[str], *, in_vain: bool) -> list[str]:
        """Return commands on some of the keys. With `in_vain`, they add data and remove it."""
        rng = self._rng
        if in_vain:
            key, type = pick(rng, keys), self._main_type
            addition = self._fill(pick(rng, ADDITIONS[type]), [key])
            removals = [f"DEL {key}", f"SET {key} 0"]
            if type == "stream":
                removals += [f"XTRIM {key} MAXLEN 0", f"XDEL {key} {addition.split()[2]}"] * 3
            return [addition, pick(rng, removals)]
        commands = []
        for _ in range(pick(rng, (1, 1, 1, 2, 3))):
            type = self._type()
            kinds = [ADDITIONS[type], GENERIC_CHANGES] * 2 + [TYPED_CHANGES[type]] * 2
            kinds += [DATABASE_CHANGES] * (self._features.databases - 1)
            template = self._template(pick(rng, kinds))
            commands.append(self._fill(template, [pick(rng, keys)], other_db=1 - db))
        return commands
