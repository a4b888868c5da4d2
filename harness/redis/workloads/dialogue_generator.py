"""Draws dialogues: rounds in which connections prepare something, keys change, and they go on.

Random commands on random connections hardly ever depend on each other. So a round has a shape, and
the rest is drawn. Some connections watch keys, begin a transaction or block. Time may pass, also
until another node is the primary. One connection changes keys. The others then end what they began,
or send commands whose replies tell the state before the change from that after it, which a model
finds out. Mostly they do so before the change is answered.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.history.columns import freeze
from harness.history.dialogues import (
    ANSWER,
    ELSEWHERE,
    HANG_UP,
    KEYS,
    MOVE,
    PAUSE,
    REPLICA,
    STRANGER,
    Step,
    Words,
)
from harness.redis.workloads.command_arguments import CONSUMERS, GROUPS, HOMES, chance, pick
from harness.redis.workloads.command_docs import Documented, has_several_keys
from harness.redis.workloads.command_generator import LONG_TIMES, SOON, Drawer

# Each key is at home in every kind of data, so that commands meet keys of other types, too.
NAMES: Final = tuple(KEYS[i] for count in HOMES.values() for i in range(count))
# How often a dialogue is about each group of commands.
SHARES: Final = {
    "string": 4, "list": 3, "set": 2, "sorted-set": 3, "hash": 2, "stream": 4, "bitmap": 1,
    "geo": 1, "hyperloglog": 1,
}  # fmt: skip
# LCS takes long, and PFCOUNT writes though it says that it reads. Those that block are made here.
LEFT_OUT: Final = ("LCS", "PFCOUNT", "BL", "BR", "BZ")
TIMED: Final = ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
TIME_MS: Final = 1_700_000_000_000  # at which the model takes all to happen
BYTES_MAX: Final = 2400  # of the steps of the rounds, so that all fits into a line of the history
PAYLOAD_MAX: Final = 600
LINES: Final = ("a", "b", "c")
LATER_LINES: Final = ("def", "ghi", "jkl")  # after each wait for another primary
ONLOOKERS: Final = "mno"  # each looks at one of the keys that have changed
LAST_LINE: Final = "z"
RACE_MS: Final = (1, 1, 3, 8)  # from a change to the next step
APART_MS: Final = (15, 30, 45, 60, 80)  # and to another change: one is committed before the other
REPLICA_MS: Final = (5, 10, 20, 35)  # and to a look at a replica
EXPIRES_MS: Final = 160  # longer than a commit takes
PAUSES_MS: Final = (70, 70, 250, 450)
# What a server may refuse, and then must refuse the transaction of.
SPOILERS: Final = (["GET"], ["EXISTS", ELSEWHERE], ["MGET", KEYS[0], ELSEWHERE],
                   ["MGET", KEYS[0], ELSEWHERE, KEYS[1]])  # fmt: skip
MOVE_MS: Final = 1000
BLOCK_MS: Final = (10, 60, 150, 400)
LEFT_MS: Final = 35  # from the end of a connection to the next step
MONOLOGUES_PERCENT: Final = 25
# Writes that replicas can't just repeat, as they depend on time or chance.
REWRITTEN: Final = (
    "SET", "SETEX", "PSETEX", "GETSET", "GETEX", "GETDEL", "INCRBYFLOAT", "HINCRBYFLOAT", "SPOP",
    "EXPIRE", "PEXPIRE", "EXPIREAT", "LMPOP", "ZMPOP", "XADD", "XTRIM", "XREADGROUP", "XCLAIM",
    "XAUTOCLAIM",
)  # fmt: skip
# Drawn commands seldom get so far: a consumer has not acknowledged an entry.
PENDING: Final = (
    ["XADD", KEYS[0], "1-1", "f", "v"], ["XADD", KEYS[0], "2-1", "f", "w"],
    ["XGROUP", "CREATE", KEYS[0], GROUPS[0], "0"],
    ["XREADGROUP", "GROUP", GROUPS[0], CONSUMERS[0], "COUNT", "1", "STREAMS", KEYS[0], ">"],
)  # fmt: skip
CANDIDATES: Final = 3  # for a command that shows a change


class Features(NamedTuple):
    """What dialogues may have. `strangers`: lines to nodes that must refuse, and scripts that do
    not declare their keys. `replicas`: reads at a replica. `flushes`: FLUSHALL. `loops`: scripts
    that may take long, as far as a server can tell. `moving`: slots move, so that it is often worth
    waiting for another primary."""

    strangers: bool = False
    replicas: bool = False
    flushes: bool = False
    loops: bool = False
    moving: bool = False


class Drawers(NamedTuple):
    """What draws the commands of a group together with those on any key: `every` one, those of
    `several` keys, and those that are `rewritten` for replicas."""

    every: Drawer
    several: Drawer
    rewritten: Drawer


def drawers_of(model: Any, commands: Sequence[Documented]) -> dict[str, Drawers]:
    """Return the drawers of each group that a server has."""
    usable = [c for c in commands if not c.words[0].startswith(LEFT_OUT)]
    found = {}
    for group in (group for group in SHARES if any(c.group == group for c in usable)):
        its = [c for c in usable if c.group in (group, "generic")]
        rewritten = [c for c in its if c.words[0] in REWRITTEN]
        own = [c for c in rewritten if c.group == group]
        kinds = its, [*filter(has_several_keys, its)], [*own, *own, *rewritten] or its
        found[group] = Drawers(*(Drawer(model, each) for each in kinds))
    return found


class Author:
    """Draws one dialogue. It follows the keys as they will be if nothing is refused."""

    def __init__(
        self, rng: random.Random, model: Any, drawers: Mapping[str, Drawers], features: Features
    ) -> None:
        self._rng = rng
        self._model = model
        self._drawers = drawers
        self._features = features
        self._group = pick(rng, [group for group in drawers for _ in range(SHARES[group])])
        self._drawer = drawers[self._group].every
        self._times = SOON if chance(rng, 30) else LONG_TIMES
        self._known = self._before = model.init()  # now, and before the last change
        self._lines: Sequence[str] = LINES
        self._steps: list[Step] = []

    def draw(self) -> list[Step]:
        """Return the steps: some that fill the keys, rounds, and a look at all that is left."""
        if chance(self._rng, MONOLOGUES_PERCENT):
            self._monologue()
            return self._steps
        self._fill()
        for later in LATER_LINES[: self._rng.randint(1, len(LATER_LINES))]:
            count, known = len(self._steps), self._known
            share = self._rng.randrange(100)
            if share < 12:
                self._overtake()
            elif share < 22 and self._known:
                self._prolong()
            elif share < 28:
                self._abandon()
            elif share < 31:
                self._relay()
            else:
                self._round(later)
            if len(msgspec.json.encode(self._steps)) > BYTES_MAX:
                del self._steps[count:]
                self._known = known
                break
        views = [words for key in KEYS for words in self._drawer.views(self._known, key, TIME_MS)]
        self._steps += [Step(LAST_LINE, [words]) for words in views[:10]]
        return self._steps

    # --- parts of a dialogue

    def _monologue(self) -> None:
        """Write keys that have a time to live, or have just expired, and look at what replicas have
        made of that. Later writes would hide a difference, so there are few."""
        rng, line = self._rng, LINES[0]
        first = PENDING if self._group == "stream" and chance(rng, 70) else ()
        self._steps += [Step(line, [self._done(words)]) for words in first]
        self._steps += [Step(line, [self._write()]) for _ in range(rng.randint(2, 6 - len(first)))]
        filled, gone = self._known, []
        for key in KEYS:
            share = rng.randrange(100) if self._model.contents(filled, key, TIME_MS) else 100
            if share < 20:
                gone.append(key)
                self._done(["DEL", key])
                self._steps.append(Step(line, [["PEXPIRE", key, "1"]]))
            elif share < 75:
                long = LONG_TIMES["milliseconds"][0]
                self._steps.append(Step(line, [self._done(["PEXPIRE", key, long])]))
        self._then(3 if gone else 0)
        writes = [self._done(self._drawer.change(filled, key, TIME_MS)) for key in gone[:1]]
        for _ in range(rng.randint(1, 3)):
            drawers = self._drawers[self._group]
            drawer = drawers.rewritten if chance(rng, 65) else drawers.every
            writes.append(self._done(self._drawn_by(drawer, self._known, reads=False)))
        self._say(line, writes)
        self._then(ANSWER)
        self._steps.append(Step(PAUSE, [], REPLICA_MS[0]))
        last = REPLICA if self._features.replicas else LAST_LINE
        for key in KEYS:
            if self._model.contents(self._known, key, TIME_MS):
                self._steps.append(Step(last, [self._look(key)]))
                if self._model.follows(["PEXPIRETIME"]):
                    self._steps.append(Step(last, [["PEXPIRETIME", key]]))

    def _abandon(self) -> None:
        """Close a connection that is blocked, and then write what it has waited for."""
        line, blocked = f"q{len(self._steps)}", self._blocking(BLOCK_MS[-1])
        fills = _filling(blocked)
        assert fills is not None
        self._steps += [Step(line, [blocked], 3), Step(line, [[HANG_UP]], LEFT_MS)]
        self._steps.append(Step(self._lines[0], [self._done(fills)], ANSWER))
        self._steps.append(Step(self._lines[0], [self._look(fills[1])], ANSWER))

    def _relay(self) -> None:
        """Watch a key that is then written by a command which another one has woken."""
        watcher, blocked, writer = self._lines
        absent = [key for key in KEYS if not self._model.contents(self._known, key, TIME_MS)]
        if len(absent) < 2:
            return
        source, sink = self._rng.sample(absent, 2)
        moving = ["BLMOVE", source, sink, "LEFT", "RIGHT", str(BLOCK_MS[-1] / 1000)]
        self._steps += [Step(watcher, [["WATCH", sink]], ANSWER), Step(blocked, [moving], 2)]
        self._steps.append(Step(writer, [["RPUSH", source, "w"]], pick(self._rng, (1, ANSWER))))
        self._done(["RPUSH", sink, "w"])
        self._queue(watcher, [self._look(sink)])
        self._steps += [Step(watcher, [["EXEC"]]), Step(PAUSE, [], ANSWER)]

    def _fill(self) -> None:
        rng = self._rng
        most = 7 if self._group == "stream" else 4
        commands = [self._write() for _ in range(rng.randint(0, most))]
        if self._known and chance(rng, 40):
            ms = pick(rng, self._times["milliseconds"][:-1])
            commands.append(self._done(["PEXPIRE", self._key(), ms]))
        if commands:
            self._say(LINES[0], commands)
            self._then(ANSWER)

    def _round(self, later: Sequence[str]) -> None:
        """`later`: the lines to the next primary."""
        rng, features = self._rng, self._features
        self._before = self._known
        writer, *others = rng.sample(self._lines, len(self._lines))
        if features.replicas and chance(rng, 25):
            others[0] = REPLICA
        if features.strangers and chance(rng, 45 if features.moving else 20):
            others[1] = STRANGER
        begun = {line: self._begin(line) for line in others}
        share = rng.randrange(100)
        moves = share < 20 or (features.moving and share >= 65)
        if moves:
            self._steps.append(Step(MOVE, [], MOVE_MS))
            self._lines, writer = later, later[0]
        elif share < 40:
            self._steps.append(Step(PAUSE, [], pick(rng, PAUSES_MS)))
        if not moves and self._known and chance(rng, 12):
            self._expire(writer)
        elif moves or chance(rng, 92):
            self._change(writer, wakes=next((its for its in begun.values() if its), ()))
            self._then(ANSWER if chance(rng, 80 if moves else 20) else pick(rng, RACE_MS))
        if moves and chance(
            rng, 60 if features.moving else 35
        ):  # the old one may be the primary again
            self._steps.append(Step(MOVE, [], MOVE_MS // 2))
        changed = [key for key in KEYS if self._has_changed(key)]
        for line, key in zip(
            ONLOOKERS, changed if changed[1:] or chance(rng, 40) else (), strict=False
        ):
            self._steps.append(Step(line, [self._look(key)]))
        for line in others:
            self._go_on(line, begun[line])
        if changed and features.replicas and chance(rng, 30):  # it hears of a change later
            self._steps.append(Step(PAUSE, [], pick(rng, REPLICA_MS)))
            self._steps.append(Step(REPLICA, [self._look(changed[0])]))
        self._steps.append(Step(PAUSE, [], ANSWER))

    def _begin(self, line: str) -> Words | None:
        """Begin something on a line, maybe. Return None, WATCH, MULTI or a command that blocks."""
        rng, share = self._rng, self._rng.randrange(100)
        moving = self._features.moving  # then a wait is worth most if it outlasts a move
        if share < (35 if moving else 45):
            return None
        if line == REPLICA and self._group == "stream":
            self._steps.append(Step(line, [words := self._blocking(BLOCK_MS[-1])], 2))
            return words
        if share < 60 and line in self._lines:
            words = self._blocking(pick(rng, BLOCK_MS[-1:] if moving else BLOCK_MS))
            self._steps.append(Step(line, [words], 2))
            return words
        begun: Words = ["MULTI"]
        if share < 85:
            for _ in range(pick(rng, (1, 1, 2))):
                begun = ["WATCH", *rng.sample(KEYS, pick(rng, (1, 2, 3)))]
                self._steps.append(Step(line, [begun]))
                if chance(rng, 50):
                    self._steps.append(Step(line, [self._look(begun[1])]))
        if share >= 75:
            commands = [self._look(key) for key in KEYS[: pick(rng, (1, 3, 3))]]
            self._queue(line, commands if chance(rng, 65) else [*commands, self._plain_write()])
            begun = ["MULTI"]
        self._then(ANSWER)
        return begun

    def _change(self, line: str, wakes: Words) -> None:
        """Change keys. `wakes`: what another line has begun."""
        rng = self._rng
        self._before = self._known
        if self._features.flushes and chance(rng, 20):
            self._known = self._model.init()
            if chance(rng, 50):
                self._steps.append(Step(line, [[pick(rng, ("FLUSHALL", "FLUSHDB"))]]))
            else:  # a key goes with it, so that another shard refuses it
                self._queue(line, [["EXISTS", KEYS[0]], ["FLUSHALL"]])
                self._steps.append(Step(line, [["EXEC"]]))
            return
        fills = _filling(wakes) if chance(rng, 80) else None
        commands = [self._done(fills)] if fills else []
        commands += [self._write() for _ in range(pick(rng, (1, 1, 1, 1, 2, 3, 4)) - len(commands))]
        if chance(rng, 15):
            commands.append(self._done(commands[-1]))
        self._say(line, commands)

    def _overtake(self) -> None:
        """Change a key, and then it or another one, and look at all while only the first change
        may be committed."""
        rng = self._rng
        first, second, reader = rng.sample(self._lines, len(self._lines))
        one, other = rng.sample(KEYS, 2)
        for line, key, ms in (
            (first, one, pick(rng, APART_MS)),
            (pick(rng, (first, second, second)), pick(rng, (one, other, other)), 1),
        ):
            self._before = self._known
            words = self._drawer.change(self._known, key, TIME_MS)
            words = [*words[:-1], str(len(self._steps))]  # another one each time
            self._steps.append(Step(line, [self._done(words)], ms))
        self._atomically(reader, [self._look(key) for key in rng.sample((one, other), 2)])
        self._steps.append(Step(PAUSE, [], ANSWER))

    def _prolong(self) -> None:
        """Give a key a short time to live, and more before that is over. Whoever applies this late,
        or has another clock, must keep the key."""
        rng, key = self._rng, self._key()
        more = pick(rng, (["PERSIST", key], ["PEXPIRE", key, LONG_TIMES["milliseconds"][0]]))
        for words, ms in (["PEXPIRE", key, str(EXPIRES_MS)], EXPIRES_MS // 2), (more, ANSWER):
            self._steps.append(Step(self._lines[0], [self._done(words)], ms))
            if self._features.replicas:
                self._steps.append(Step(REPLICA, [self._look(key)], 0))
        self._steps.append(Step(PAUSE, [], ANSWER))

    def _expire(self, line: str) -> None:
        """Let keys expire, and go on about when a server may delete them by itself."""
        keys = dict.fromkeys(self._key() for _ in range(pick(self._rng, (1, 4))))
        self._steps += [Step(line, [self._done(["PEXPIRE", k, str(EXPIRES_MS)])]) for k in keys]
        self._then(EXPIRES_MS + self._rng.randint(5, 16 * len(keys)))
        self._before = self._known
        self._done(["DEL", *keys])

    def _go_on(self, line: str, begun: Words | None) -> None:
        """End what a line has begun, or let it look at the change."""
        rng = self._rng
        if begun is None and line in self._lines and chance(rng, 12):
            self._steps.append(Step(line, [self._blocking(BLOCK_MS[0])]))
        elif begun and _filling(begun) and chance(rng, 30):  # nothing of the last wait may end it
            self._steps.append(Step(line, [self._blocking(BLOCK_MS[-1])]))
        elif begun is None or begun[0] not in ("WATCH", "MULTI"):
            probes = [self._probe(line) for _ in range(pick(rng, (1, 1, 2)))]
            tries = line in (REPLICA, STRANGER) and chance(rng, 30)  # it must be refused
            self._say(line, [self._plain_write(), *probes] if tries else probes)
        else:
            if begun[0] == "WATCH":
                if chance(rng, 15):
                    self._steps.append(Step(line, [pick(rng, (["WATCH", *KEYS[2:]], ["UNWATCH"]))]))
                self._queue(line, [self._probe(line) if chance(rng, 60) else self._plain_write()])
            self._steps.append(Step(line, [["EXEC" if chance(rng, 92) else "DISCARD"]]))
        self._then(pick(rng, (0, 0, 1, 5)))

    # --- ways to send commands

    def _say(self, line: str, commands: Sequence[Words]) -> None:
        """Send commands one after the other, in a transaction, or in a script."""
        if chance(self._rng, 60 if len(commands) == 1 else 40):
            self._steps += [Step(line, [words]) for words in self._spoilt(commands)]
        else:
            self._atomically(line, commands)

    def _atomically(self, line: str, commands: Sequence[Words]) -> None:
        rng, features = self._rng, self._features
        if chance(rng, 55):
            self._queue(line, commands)
            self._steps.append(Step(line, [["EXEC"]]))
        elif features.loops:
            self._steps.append(Step(line, commands, script="loop"))
        elif features.strangers and chance(rng, 80 if line == STRANGER else 30):
            self._steps.append(Step(line, commands, script="undeclared"))
        else:
            self._steps.append(Step(line, commands, script="declared"))

    def _queue(self, line: str, commands: Sequence[Words]) -> None:
        """Begin a transaction."""
        self._steps += [Step(line, [words]) for words in (["MULTI"], *self._spoilt(commands))]

    def _spoilt(self, commands: Sequence[Words]) -> list[Words]:
        """Return commands, now and then with one among them that a server may refuse."""
        rng, found = self._rng, list(commands)
        if chance(rng, 8):
            found.insert(rng.randint(0, len(found)), pick(rng, SPOILERS))
        return found

    def _then(self, ms: int) -> None:
        self._steps[-1] = replace(self._steps[-1], then_ms=ms)

    # --- commands

    def _key(self) -> str:
        """Return a key, mostly one that exists."""
        there = [key for key in KEYS if self._model.contents(self._known, key, TIME_MS)]
        return pick(self._rng, there or KEYS)

    def _has_changed(self, key: str) -> bool:
        name = key.encode()
        return any(item.key == name for item in set(self._before) ^ set(self._known))

    def _look(self, key: str) -> Words:
        """Return the command that reads all of a key, or that did until the last change."""
        is_there = self._model.contents(self._known, key, TIME_MS)
        return self._drawer.look(self._known if is_there else self._before, key, TIME_MS)

    def _drawn(self, known: Any, *, reads: bool) -> Words:
        rng = self._rng
        group = pick(rng, list(self._drawers)) if chance(rng, 10) else self._group
        drawers = self._drawers[group]
        drawer = drawers.several if known and chance(rng, 20) else drawers.every
        return self._drawn_by(drawer, known, reads=reads)

    def _drawn_by(self, drawer: Drawer, known: Any, *, reads: bool) -> Words:
        words = drawer.draw(
            self._rng, known, NAMES, reads=reads, time_ms=TIME_MS, times=self._times
        ).words
        if "BLOCK" in words:
            return self._look(self._key())
        return [
            [word[0], min(word[1], PAYLOAD_MAX)] if isinstance(word, list) and word[1:] else word
            for word in words
        ]

    def _done(self, words: Words) -> Words:
        """Return a command, and take it as executed."""
        after = self._model.step(self._known, "write", freeze([list(words), None]), False)
        if not hasattr(after, "states"):  # else the server chooses
            self._known = after
        return words

    def _write(self) -> Words:
        if self._known and chance(self._rng, 10):
            return self._done(["DEL", self._key()])
        return self._done(self._drawn(self._known, reads=False))

    def _plain_write(self) -> Words:
        """Return a write that sets no time to live, and that may well not be executed."""
        return self._drawer.change(self._known, self._key(), TIME_MS)

    def _probe(self, line: str) -> Words:
        """Return a command whose reply differs before and after the last change, if one is found
        soon. A replica gets no writes, and nothing that depends on its clock."""
        rng, answer = self._rng, self._model.answer
        states = self._before, self._known
        for _ in range(CANDIDATES if self._before != self._known else 1):
            words = self._drawn(pick(rng, states), reads=line == REPLICA or chance(rng, 65))
            if line == REPLICA and words[0].endswith(TIMED):
                continue
            if len({answer(state, words, ()) for state in states}) > 1:
                return self._done(words)
        plain = [words for key in KEYS for words in (self._look(key), ["GET", key])]
        plain += [["EXISTS", *rng.sample(KEYS, 3)], ["MGET", *rng.sample(KEYS, 3)]]
        if line != REPLICA:
            plain += [
                ["PEXPIRETIME" if self._model.follows(["PEXPIRETIME"]) else "PTTL", self._key()]
            ]
        rng.shuffle(plain)
        telling = (w for w in plain if len({answer(state, w, ()) for state in states}) > 1)
        return next(telling, plain[0])

    def _blocking(self, ms: int) -> Words:
        """Return a command that waits for keys, mostly for absent ones."""
        rng = self._rng
        absent = [key for key in KEYS if not self._model.contents(self._known, key, TIME_MS)]
        keys = rng.sample(absent or KEYS, min(len(absent) or 1, pick(rng, (1, 2))))
        seconds = str(ms / 1000)
        if self._group == "stream":
            held = self._model.contents(self._known, key := self._key(), TIME_MS)
            last = "-".join(map(str, held.last_id)) if held else "0-0"
            return ["XREAD", "BLOCK", str(ms), "STREAMS", key, last]
        if self._group in ("sorted-set", "geo"):
            return [pick(rng, ("BZPOPMIN", "BZPOPMAX")), *keys, seconds]
        if chance(rng, 30):
            return ["BLMOVE", keys[0], pick(rng, KEYS), "LEFT", "RIGHT", seconds]
        return [pick(rng, ("BLPOP", "BRPOP")), *keys, seconds]


def _filling(blocked: Words) -> Words | None:
    """Return a write that ends the wait of a command; None if it does not wait."""
    name = blocked[0] if blocked else ""
    if name == "XREAD":
        return ["XADD", blocked[-2], f"{int(blocked[-1].partition('-')[0]) + 1}-1", "f", "w"]
    if name.startswith("BZ"):
        return ["ZADD", blocked[-2], "1", "w", "2", "v"]
    if name.startswith("B"):
        return ["RPUSH", blocked[1 if name == "BLMOVE" else -2], "w"]
    return None
