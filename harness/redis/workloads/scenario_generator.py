"""Generates dialogues: scenarios in which several connections interact on the same keys.

Random commands on random connections rarely depend on each other, so each round has a fixed shape
with random details:

- Some connections watch keys, begin a transaction or block.
- Time may pass, possibly until another node becomes the primary.
- One connection changes keys.
- The other connections finish what they began, or send commands whose replies, according to the
  model, differ before and after the change. They usually do so while the change is still in flight.

For example, connection `b` watches a key, `a` renames that key, and 1 ms later `b` sends a
transaction and `c` reads the key. `Step.line` is the name of a step's connection.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.history.columns import freeze
from harness.history.dialogues import (
    AWAIT_REPLY,
    HANG_UP,
    KEYS,
    MOVE,
    OTHER_SLOT_KEY,
    PAUSE,
    REPLICA,
    STRANGER,
    Step,
    Words,
)
from harness.redis.workloads.command_arguments import CONSUMERS, GROUPS, KEYS_PER_KIND, chance, pick
from harness.redis.workloads.command_docs import CommandDoc, has_several_keys
from harness.redis.workloads.command_generator import LONG_TIMES, SHORT_TIMES, CommandGenerator

# Each key serves every kind of data, so that commands also meet keys of the wrong type.
NAMES: Final = tuple(KEYS[i] for count in KEYS_PER_KIND.values() for i in range(count))
# The relative frequency of scenarios for each command group.
GROUP_WEIGHTS: Final = {
    "string": 4, "list": 3, "set": 2, "sorted-set": 3, "hash": 2, "stream": 4, "bitmap": 1,
    "geo": 1, "hyperloglog": 1,
}  # fmt: skip
# LCS is slow, PFCOUNT writes although it is flagged read-only, and blocking commands are built
# separately by `_blocking_command`.
EXCLUDED_PREFIXES: Final = ("LCS", "PFCOUNT", "BL", "BR", "BZ")
TIMED: Final = ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
TIME_MS: Final = 1_700_000_000_000  # the fixed time at which the model executes every command
MAX_STEPS_BYTES: Final = 2400  # so that a scenario fits in a history line
MAX_PAYLOAD_BYTES: Final = 600
LINES: Final = ("a", "b", "c")
# The names of the three new connections after each wait for another primary, one letter each.
LATER_LINES: Final = ("def", "ghi", "jkl")
OBSERVER_LINES: Final = "mno"  # Each of these connections reads one of the changed keys.
LAST_LINE: Final = "z"
# Delays between a write and the next step, short enough for the two to race.
RACE_MS: Final = (1, 1, 3, 8)
# Delays between two writes, so that the first can commit while the second is still pending.
APART_MS: Final = (15, 30, 45, 60, 80)
REPLICA_MS: Final = (5, 10, 20, 35)  # Delays between a write and a read on a replica.
EXPIRES_MS: Final = 160  # a TTL that is longer than a commit takes
PAUSES_MS: Final = (70, 70, 250, 450)
# Commands that a server may reject when they are queued; it must then abort the transaction.
REJECTED_COMMANDS: Final = (["GET"], ["EXISTS", OTHER_SLOT_KEY], ["MGET", KEYS[0], OTHER_SLOT_KEY],
                   ["MGET", KEYS[0], OTHER_SLOT_KEY, KEYS[1]])  # fmt: skip
MOVE_MS: Final = 1000
BLOCK_MS: Final = (10, 60, 150, 400)
AFTER_DISCONNECT_MS: Final = 35  # delay after closing a connection, so that the server notices
# share of the scenarios that only test the replication of expiry
SINGLE_WRITER_PERCENT: Final = 25
# Writes that depend on time or chance, so that they must be rewritten for replication.
REWRITTEN: Final = (
    "SET", "SETEX", "PSETEX", "GETSET", "GETEX", "GETDEL", "INCRBYFLOAT", "HINCRBYFLOAT", "SPOP",
    "EXPIRE", "PEXPIRE", "EXPIREAT", "LMPOP", "ZMPOP", "XADD", "XTRIM", "XREADGROUP", "XCLAIM",
    "XAUTOCLAIM",
)  # fmt: skip
# Sets up a pending stream entry, a state that random commands rarely reach.
PENDING: Final = (
    ["XADD", KEYS[0], "1-1", "f", "v"], ["XADD", KEYS[0], "2-1", "f", "w"],
    ["XGROUP", "CREATE", KEYS[0], GROUPS[0], "0"],
    ["XREADGROUP", "GROUP", GROUPS[0], CONSUMERS[0], "COUNT", "1", "STREAMS", KEYS[0], ">"],
)  # fmt: skip
CANDIDATES: Final = 3  # attempts to find a command whose reply reveals a change


class DialogueFeatures(NamedTuple):
    """The optional elements of multi-connection scenarios.

    Attributes:
        strangers: Connections to nodes that must reject commands, and scripts with undeclared keys.
        replicas: Reads on a replica.
        flushes: FLUSHALL and FLUSHDB.
        loops: Scripts with a loop, whose duration a server cannot bound.
        moving: Slots migrate, so that waiting for another primary often succeeds.
    """

    strangers: bool = False
    replicas: bool = False
    flushes: bool = False
    loops: bool = False
    moving: bool = False


class GroupGenerators(NamedTuple):
    """The command generators for one command group, such as `list`, plus the generic commands.

    Attributes:
        every: Generates all commands.
        several: Generates multi-key commands.
        rewritten: Generates the commands in `REWRITTEN_COMMANDS`.
    """

    every: CommandGenerator
    several: CommandGenerator
    rewritten: CommandGenerator


def generators_by_group(model: Any, commands: Sequence[CommandDoc]) -> dict[str, GroupGenerators]:
    """Return the generators for each command group that the server has."""
    usable = [c for c in commands if not c.words[0].startswith(EXCLUDED_PREFIXES)]
    found = {}
    for group in (group for group in GROUP_WEIGHTS if any(c.group == group for c in usable)):
        in_group = [c for c in usable if c.group in (group, "generic")]
        rewritten = [c for c in in_group if c.words[0] in REWRITTEN]
        own = [c for c in rewritten if c.group == group]
        kinds = (
            in_group,
            [*filter(has_several_keys, in_group)],
            [*own, *own, *rewritten] or in_group,
        )
        found[group] = GroupGenerators(*(CommandGenerator(model, each) for each in kinds))
    return found


class DialogueGenerator:
    """Generates one scenario, tracking the state that results if no command is rejected."""

    def __init__(
        self,
        rng: random.Random,
        model: Any,
        generators: Mapping[str, GroupGenerators],
        features: DialogueFeatures,
    ) -> None:
        self._rng = rng
        self._model = model
        self._generators = generators
        self._features = features
        self._group = pick(
            rng, [group for group in generators for _ in range(GROUP_WEIGHTS[group])]
        )
        self._generator = generators[self._group].every
        self._times = SHORT_TIMES if chance(rng, 30) else LONG_TIMES
        # The model's current state, and its state before the last change.
        self._known = self._before = model.init()
        self._lines: Sequence[str] = LINES
        self._steps: list[Step] = []

    def draw(self) -> list[Step]:
        """Return the steps: writes that fill the keys, some rounds, and final reads."""
        if chance(self._rng, SINGLE_WRITER_PERCENT):
            self._add_expiry_replication_steps()
            return self._steps
        self._populate_keys()
        for later in LATER_LINES[: self._rng.randint(1, len(LATER_LINES))]:
            count, known = len(self._steps), self._known
            share = self._rng.randrange(100)
            if share < 12:
                self._overlapping_writes()
            elif share < 22 and self._known:
                self._extend_ttl()
            elif share < 28:
                self._abandon_blocked()
            elif share < 31:
                self._write_by_woken_client()
            else:
                self._add_round(later)
            if len(msgspec.json.encode(self._steps)) > MAX_STEPS_BYTES:
                del self._steps[count:]
                self._known = known
                break
        views = [
            command for key in KEYS for command in self._generator.views(self._known, key, TIME_MS)
        ]
        self._steps += [Step(LAST_LINE, [command]) for command in views[:10]]
        return self._steps

    # --- parts of a scenario

    def _add_expiry_replication_steps(self) -> None:
        """Write keys that have a TTL or have just expired, then read them on a replica.

        There are only a few writes, because later writes would hide a divergence.
        """
        rng, line = self._rng, LINES[0]
        first = PENDING if self._group == "stream" and chance(rng, 70) else ()
        self._steps += [Step(line, [self._apply_to_model(command)]) for command in first]
        self._steps += [Step(line, [self._write()]) for _ in range(rng.randint(2, 6 - len(first)))]
        filled, gone = self._known, []
        for key in KEYS:
            share = rng.randrange(100) if self._model.contents(filled, key, TIME_MS) else 100
            if share < 20:
                gone.append(key)
                self._apply_to_model(["DEL", key])
                self._steps.append(Step(line, [["PEXPIRE", key, "1"]]))
            elif share < 75:
                long = LONG_TIMES["milliseconds"][0]
                self._steps.append(Step(line, [self._apply_to_model(["PEXPIRE", key, long])]))
        self._set_delay(3 if gone else 0)
        writes = [
            self._apply_to_model(self._generator.modifying_command(filled, key, TIME_MS))
            for key in gone[:1]
        ]
        for _ in range(rng.randint(1, 3)):
            generators = self._generators[self._group]
            generator = generators.rewritten if chance(rng, 65) else generators.every
            writes.append(
                self._apply_to_model(self._random_command_from(generator, self._known, reads=False))
            )
        self._send(line, writes)
        self._set_delay(AWAIT_REPLY)
        self._steps.append(Step(PAUSE, [], REPLICA_MS[0]))
        last = REPLICA if self._features.replicas else LAST_LINE
        for key in KEYS:
            if self._model.contents(self._known, key, TIME_MS):
                self._steps.append(Step(last, [self._read_key(key)]))
                if self._model.supports_name(["PEXPIRETIME"]):
                    self._steps.append(Step(last, [["PEXPIRETIME", key]]))

    def _abandon_blocked(self) -> None:
        """Close a blocked connection, then write the key that it was waiting for."""
        line, blocked = f"q{len(self._steps)}", self._blocking_command(BLOCK_MS[-1])
        waking_write = _waking_write(blocked)
        assert waking_write is not None
        self._steps += [Step(line, [blocked], 3), Step(line, [[HANG_UP]], AFTER_DISCONNECT_MS)]
        self._steps.append(Step(self._lines[0], [self._apply_to_model(waking_write)], AWAIT_REPLY))
        self._steps.append(Step(self._lines[0], [self._read_key(waking_write[1])], AWAIT_REPLY))

    def _write_by_woken_client(self) -> None:
        """Watch a key that a blocked BLMOVE writes when another client wakes it."""
        watcher, blocked, writer = self._lines
        absent = [key for key in KEYS if not self._model.contents(self._known, key, TIME_MS)]
        if len(absent) < 2:
            return
        source, sink = self._rng.sample(absent, 2)
        moving = ["BLMOVE", source, sink, "LEFT", "RIGHT", str(BLOCK_MS[-1] / 1000)]
        self._steps += [Step(watcher, [["WATCH", sink]], AWAIT_REPLY), Step(blocked, [moving], 2)]
        self._steps.append(
            Step(writer, [["RPUSH", source, "w"]], pick(self._rng, (1, AWAIT_REPLY)))
        )
        self._apply_to_model(["RPUSH", sink, "w"])
        self._begin_transaction(watcher, [self._read_key(sink)])
        self._steps += [Step(watcher, [["EXEC"]]), Step(PAUSE, [], AWAIT_REPLY)]

    def _populate_keys(self) -> None:
        rng = self._rng
        max_writes = 7 if self._group == "stream" else 4
        commands = [self._write() for _ in range(rng.randint(0, max_writes))]
        if self._known and chance(rng, 40):
            ms = pick(rng, self._times["milliseconds"][:-1])
            commands.append(self._apply_to_model(["PEXPIRE", self._choose_key(), ms]))
        if commands:
            self._send(LINES[0], commands)
            self._set_delay(AWAIT_REPLY)

    def _add_round(self, later: Sequence[str]) -> None:
        """Add a round: some connections begin a command, one changes keys, and the others finish.

        Args:
            later_connections: The connections to use if the round waits for another primary.
        """
        rng, features = self._rng, self._features
        self._before = self._known
        writer, *others = rng.sample(self._lines, len(self._lines))
        if features.replicas and chance(rng, 25):
            others[0] = REPLICA
        if features.strangers and chance(rng, 45 if features.moving else 20):
            others[1] = STRANGER
        begun = {line: self._begin_watch_multi_or_block(line) for line in others}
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
            self._change_keys(
                writer, wakes=next((started for started in begun.values() if started), ())
            )
            self._set_delay(AWAIT_REPLY if chance(rng, 80 if moves else 20) else pick(rng, RACE_MS))
        # Sometimes wait for a second change of primary, which may bring back the old primary.
        if moves and chance(rng, 60 if features.moving else 35):
            self._steps.append(Step(MOVE, [], MOVE_MS // 2))
        changed = [key for key in KEYS if self._has_changed(key)]
        for line, key in zip(
            OBSERVER_LINES, changed if changed[1:] or chance(rng, 40) else (), strict=False
        ):
            self._steps.append(Step(line, [self._read_key(key)]))
        for line in others:
            self._finish(line, begun[line])
        if changed and features.replicas and chance(rng, 30):  # replicas apply the change later
            self._steps.append(Step(PAUSE, [], pick(rng, REPLICA_MS)))
            self._steps.append(Step(REPLICA, [self._read_key(changed[0])]))
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _begin_watch_multi_or_block(self, line: str) -> Words | None:
        """Randomly start a WATCH, MULTI or blocking command on a connection; return it, if any."""
        rng, share = self._rng, self._rng.randrange(100)
        # When slots migrate, block more often and for longer, so that a blocked command spans a
        # migration.
        moving = self._features.moving
        if share < (35 if moving else 45):
            return None
        if line == REPLICA and self._group == "stream":
            self._steps.append(Step(line, [command := self._blocking_command(BLOCK_MS[-1])], 2))
            return command
        if share < 60 and line in self._lines:
            command = self._blocking_command(pick(rng, BLOCK_MS[-1:] if moving else BLOCK_MS))
            self._steps.append(Step(line, [command], 2))
            return command
        begun: Words = ["MULTI"]
        if share < 85:
            for _ in range(pick(rng, (1, 1, 2))):
                begun = ["WATCH", *rng.sample(KEYS, pick(rng, (1, 2, 3)))]
                self._steps.append(Step(line, [begun]))
                if chance(rng, 50):
                    self._steps.append(Step(line, [self._read_key(begun[1])]))
        if share >= 75:
            commands = [self._read_key(key) for key in KEYS[: pick(rng, (1, 3, 3))]]
            self._begin_transaction(
                line, commands if chance(rng, 65) else [*commands, self._plain_write()]
            )
            begun = ["MULTI"]
        self._set_delay(AWAIT_REPLY)
        return begun

    def _change_keys(self, line: str, wakes: Words) -> None:
        """Change keys, usually so that the blocked command `wakes` returns."""
        rng = self._rng
        self._before = self._known
        if self._features.flushes and chance(rng, 20):
            self._known = self._model.init()
            if chance(rng, 50):
                self._steps.append(Step(line, [[pick(rng, ("FLUSHALL", "FLUSHDB"))]]))
            else:  # include a key, so that another shard rejects the transaction
                self._begin_transaction(line, [["EXISTS", KEYS[0]], ["FLUSHALL"]])
                self._steps.append(Step(line, [["EXEC"]]))
            return
        waking_write = _waking_write(wakes) if chance(rng, 80) else None
        commands = [self._apply_to_model(waking_write)] if waking_write else []
        commands += [self._write() for _ in range(pick(rng, (1, 1, 1, 1, 2, 3, 4)) - len(commands))]
        if chance(rng, 15):
            commands.append(self._apply_to_model(commands[-1]))
        self._send(line, commands)

    def _overlapping_writes(self) -> None:
        """Make two changes, then read both keys while perhaps only the first is committed."""
        rng = self._rng
        first, second, reader = rng.sample(self._lines, len(self._lines))
        one, other = rng.sample(KEYS, 2)
        for line, key, ms in (
            (first, one, pick(rng, APART_MS)),
            (pick(rng, (first, second, second)), pick(rng, (one, other, other)), 1),
        ):
            self._before = self._known
            command = self._generator.modifying_command(self._known, key, TIME_MS)
            command = [*command[:-1], str(len(self._steps))]  # a unique value
            self._steps.append(Step(line, [self._apply_to_model(command)], ms))
        self._send_atomically(reader, [self._read_key(key) for key in rng.sample((one, other), 2)])
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _extend_ttl(self) -> None:
        """Set a short TTL, then extend it before it expires.

        A replica that applies the extension late, or has a skewed clock, must still keep the key.
        """
        rng, key = self._rng, self._choose_key()
        more = pick(rng, (["PERSIST", key], ["PEXPIRE", key, LONG_TIMES["milliseconds"][0]]))
        for command, ms in (
            (["PEXPIRE", key, str(EXPIRES_MS)], EXPIRES_MS // 2),
            (more, AWAIT_REPLY),
        ):
            self._steps.append(Step(self._lines[0], [self._apply_to_model(command)], ms))
            if self._features.replicas:
                self._steps.append(Step(REPLICA, [self._read_key(key)], 0))
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _expire(self, line: str) -> None:
        """Let keys expire, and continue at about the time when the server actively deletes them."""
        keys = dict.fromkeys(self._choose_key() for _ in range(pick(self._rng, (1, 4))))
        self._steps += [
            Step(line, [self._apply_to_model(["PEXPIRE", k, str(EXPIRES_MS)])]) for k in keys
        ]
        self._set_delay(EXPIRES_MS + self._rng.randint(5, 16 * len(keys)))
        self._before = self._known
        self._apply_to_model(["DEL", *keys])

    def _finish(self, line: str, begun: Words | None) -> None:
        """Finish a connection's transaction or blocking command, or read the changed keys on it."""
        rng = self._rng
        if begun is None and line in self._lines and chance(rng, 12):
            self._steps.append(Step(line, [self._blocking_command(BLOCK_MS[0])]))
        # Block again, to test that state left over from the first wait does not wake the client.
        elif begun and _waking_write(begun) and chance(rng, 30):
            self._steps.append(Step(line, [self._blocking_command(BLOCK_MS[-1])]))
        elif begun is None or begun[0] not in ("WATCH", "MULTI"):
            probes = [self._command_revealing_change(line) for _ in range(pick(rng, (1, 1, 2)))]
            # Sometimes send a write to a node that is not the key's primary, which must reject it.
            attempts_write = line in (REPLICA, STRANGER) and chance(rng, 30)
            self._send(line, [self._plain_write(), *probes] if attempts_write else probes)
        else:
            if begun[0] == "WATCH":
                if chance(rng, 15):
                    self._steps.append(Step(line, [pick(rng, (["WATCH", *KEYS[2:]], ["UNWATCH"]))]))
                self._begin_transaction(
                    line,
                    [
                        self._command_revealing_change(line)
                        if chance(rng, 60)
                        else self._plain_write()
                    ],
                )
            self._steps.append(Step(line, [["EXEC" if chance(rng, 92) else "DISCARD"]]))
        self._set_delay(pick(rng, (0, 0, 1, 5)))

    # --- ways to send commands

    def _send(self, line: str, commands: Sequence[Words]) -> None:
        """Send commands one after the other, in a transaction, or in a script."""
        if chance(self._rng, 60 if len(commands) == 1 else 40):
            self._steps += [
                Step(line, [command]) for command in self._maybe_insert_invalid_command(commands)
            ]
        else:
            self._send_atomically(line, commands)

    def _send_atomically(self, line: str, commands: Sequence[Words]) -> None:
        rng, features = self._rng, self._features
        if chance(rng, 55):
            self._begin_transaction(line, commands)
            self._steps.append(Step(line, [["EXEC"]]))
        elif features.loops:
            self._steps.append(Step(line, commands, script="loop"))
        elif features.strangers and chance(rng, 80 if line == STRANGER else 30):
            self._steps.append(Step(line, commands, script="undeclared"))
        else:
            self._steps.append(Step(line, commands, script="declared"))

    def _begin_transaction(self, line: str, commands: Sequence[Words]) -> None:
        """Add MULTI and the commands, but not yet EXEC."""
        self._steps += [
            Step(line, [command])
            for command in (["MULTI"], *self._maybe_insert_invalid_command(commands))
        ]

    def _maybe_insert_invalid_command(self, commands: Sequence[Words]) -> list[Words]:
        """Return the commands, occasionally with an extra command that the server may reject."""
        rng, found = self._rng, list(commands)
        if chance(rng, 8):
            found.insert(rng.randint(0, len(found)), pick(rng, REJECTED_COMMANDS))
        return found

    def _set_delay(self, ms: int) -> None:
        """Set the delay after the last step."""
        self._steps[-1] = replace(self._steps[-1], then_ms=ms)

    # --- commands

    def _choose_key(self) -> str:
        """Choose a key that exists, or any key if none does."""
        existing = [key for key in KEYS if self._model.contents(self._known, key, TIME_MS)]
        return pick(self._rng, existing or KEYS)

    def _has_changed(self, key: str) -> bool:
        name = key.encode()
        return any(item.key == name for item in set(self._before) ^ set(self._known))

    def _read_key(self, key: str) -> Words:
        """Return a command that reads a whole key, by its previous type if it was just deleted."""
        is_there = self._model.contents(self._known, key, TIME_MS)
        return self._generator.read_back(self._known if is_there else self._before, key, TIME_MS)

    def _random_command(self, known: Any, *, reads: bool) -> Words:
        rng = self._rng
        group = pick(rng, list(self._generators)) if chance(rng, 10) else self._group
        generators = self._generators[group]
        generator = generators.several if known and chance(rng, 20) else generators.every
        return self._random_command_from(generator, known, reads=reads)

    def _random_command_from(
        self, generator: CommandGenerator, known: Any, *, reads: bool
    ) -> Words:
        command = generator.draw(
            self._rng, known, NAMES, reads=reads, time_ms=TIME_MS, times=self._times
        ).words
        if "BLOCK" in command:
            return self._read_key(self._choose_key())
        return [
            [arg[0], min(arg[1], MAX_PAYLOAD_BYTES)] if isinstance(arg, list) and arg[1:] else arg
            for arg in command
        ]

    def _apply_to_model(self, command: Words) -> Words:
        """Apply a command to the tracked state, and return it."""
        after = self._model.step(self._known, "write", freeze([list(command), None]), False)
        if not hasattr(after, "states"):  # otherwise the result is nondeterministic
            self._known = after
        return command

    def _write(self) -> Words:
        if self._known and chance(self._rng, 10):
            return self._apply_to_model(["DEL", self._choose_key()])
        return self._apply_to_model(self._random_command(self._known, reads=False))

    def _plain_write(self) -> Words:
        """Return a write without a TTL. It is not applied to the model, since it may not run."""
        return self._generator.modifying_command(self._known, self._choose_key(), TIME_MS)

    def _command_revealing_change(self, line: str) -> Words:
        """Try to find a command whose reply differs before and after the last change.

        A replica gets no writes, and no commands that depend on its clock.
        """
        rng, predict_reply = self._rng, self._model.answer
        states = self._before, self._known
        for _ in range(CANDIDATES if self._before != self._known else 1):
            command = self._random_command(
                pick(rng, states), reads=line == REPLICA or chance(rng, 65)
            )
            if line == REPLICA and command[0].endswith(TIMED):
                continue
            if len({predict_reply(state, command, ()) for state in states}) > 1:
                return self._apply_to_model(command)
        plain = [command for key in KEYS for command in (self._read_key(key), ["GET", key])]
        plain += [["EXISTS", *rng.sample(KEYS, 3)], ["MGET", *rng.sample(KEYS, 3)]]
        if line != REPLICA:
            plain += [
                [
                    "PEXPIRETIME" if self._model.supports_name(["PEXPIRETIME"]) else "PTTL",
                    self._choose_key(),
                ]
            ]
        rng.shuffle(plain)
        revealing = (w for w in plain if len({predict_reply(state, w, ()) for state in states}) > 1)
        return next(revealing, plain[0])

    def _blocking_command(self, ms: int) -> Words:
        """Return a blocking command, preferably on keys that do not exist."""
        rng = self._rng
        absent = [key for key in KEYS if not self._model.contents(self._known, key, TIME_MS)]
        keys = rng.sample(absent or KEYS, min(len(absent) or 1, pick(rng, (1, 2))))
        seconds = str(ms / 1000)
        if self._group == "stream":
            held = self._model.contents(self._known, key := self._choose_key(), TIME_MS)
            last = "-".join(map(str, held.last_id)) if held else "0-0"
            return ["XREAD", "BLOCK", str(ms), "STREAMS", key, last]
        if self._group in ("sorted-set", "geo"):
            return [pick(rng, ("BZPOPMIN", "BZPOPMAX")), *keys, seconds]
        if chance(rng, 30):
            return ["BLMOVE", keys[0], pick(rng, KEYS), "LEFT", "RIGHT", seconds]
        return [pick(rng, ("BLPOP", "BRPOP")), *keys, seconds]


def _waking_write(blocked: Words) -> Words | None:
    """Return a write that wakes a blocked command, or None if the command does not block."""
    name = blocked[0] if blocked else ""
    if name == "XREAD":
        return ["XADD", blocked[-2], f"{int(blocked[-1].partition('-')[0]) + 1}-1", "f", "w"]
    if name.startswith("BZ"):
        return ["ZADD", blocked[-2], "1", "w", "2", "v"]
    if name.startswith("B"):
        return ["RPUSH", blocked[1 if name == "BLMOVE" else -2], "w"]
    return None
