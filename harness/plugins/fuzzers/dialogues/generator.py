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

import random
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.history.columns import freeze
from harness.plugins.fuzzers.commands.generator import LONG_TTLS, SHORT_TTLS, CommandGenerator
from harness.plugins.fuzzers.commands.values import KEYS_PER_KIND
from harness.plugins.fuzzers.dialogues.history import (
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
from harness.plugins.fuzzers.generation.docs import CommandDoc, has_several_keys
from harness.plugins.fuzzers.generation.values import CONSUMERS, GROUPS, chance, pick

# Each key is used for every data type, so that commands also meet keys of the wrong type.
KEY_POOL_NAMES: Final = tuple(KEYS[i] for count in KEYS_PER_KIND.values() for i in range(count))
# The relative frequency of scenarios for each Redis command group, such as `list`.
GROUP_WEIGHTS: Final = {
    "string": 4,
    "list": 3,
    "set": 2,
    "sorted-set": 3,
    "hash": 2,
    "stream": 4,
    "bitmap": 1,
    "geo": 1,
    "hyperloglog": 1,
}
# LCS is slow, PFCOUNT writes although it is flagged read-only, and blocking commands are built
# separately by `_blocking_command`.
EXCLUDED_PREFIXES: Final = ("LCS", "PFCOUNT", "BL", "BR", "BZ")
TTL_QUERIES: Final = ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
# the fixed time at which the Redis model executes every command
MODEL_TIME_MS: Final = 1_700_000_000_000
MAX_STEPS_BYTES: Final = 2400  # so that a scenario fits in a history line
MAX_PAYLOAD_BYTES: Final = 600
FIRST_CONNECTIONS: Final = ("a", "b", "c")
# Names of connections, one letter each. Each time that a scenario waits for a new primary, it
# continues with the next three.
LATER_CONNECTIONS: Final = ("def", "ghi", "jkl")
OBSERVER_CONNECTIONS: Final = "mno"  # Each of these connections reads one of the changed keys.
FINAL_READ_CONNECTION: Final = "z"
# Delays between a write and the next step, short enough for the two to race.
RACE_DELAYS_MS: Final = (1, 1, 3, 8)
# Delays between two writes, so that the first can commit while the second is still pending.
WRITE_GAPS_MS: Final = (15, 30, 45, 60, 80)
REPLICA_READ_DELAYS_MS: Final = (5, 10, 20, 35)  # Delays between a write and a read on a replica.
SHORT_TTL_MS: Final = 160  # a TTL that is longer than a commit takes
PAUSES_MS: Final = (70, 70, 250, 450)
# Commands that a server may reject when they are queued; it must then abort the transaction.
REJECTED_COMMANDS: Final = (
    ["GET"],
    ["EXISTS", OTHER_SLOT_KEY],
    ["MGET", KEYS[0], OTHER_SLOT_KEY],
    ["MGET", KEYS[0], OTHER_SLOT_KEY, KEYS[1]],
)
PRIMARY_CHANGE_WAIT_MS: Final = 1000
BLOCK_TIMEOUTS_MS: Final = (10, 60, 150, 400)
AFTER_DISCONNECT_MS: Final = 35  # delay after closing a connection, so that the server notices
# share of the scenarios that only test the replication of expiry
SINGLE_WRITER_PERCENT: Final = 25
# Writes that depend on time or chance, so that they must be rewritten for replication.
REWRITTEN_COMMANDS: Final = (
    "SET", "SETEX", "PSETEX", "GETSET", "GETEX", "GETDEL", "INCRBYFLOAT", "HINCRBYFLOAT", "SPOP",
    "EXPIRE", "PEXPIRE", "EXPIREAT", "LMPOP", "ZMPOP", "XADD", "XTRIM", "XREADGROUP", "XCLAIM",
    "XAUTOCLAIM",
)  # fmt: skip
# Sets up a pending stream entry, a state that random commands rarely reach.
PENDING_ENTRY_SETUP: Final = (
    ["XADD", KEYS[0], "1-1", "f", "v"],
    ["XADD", KEYS[0], "2-1", "f", "w"],
    ["XGROUP", "CREATE", KEYS[0], GROUPS[0].decode(), "0"],
    [
        "XREADGROUP",
        "GROUP",
        GROUPS[0].decode(),
        CONSUMERS[0].decode(),
        "COUNT",
        "1",
        "STREAMS",
        KEYS[0],
        ">",
    ],
)
REVEALING_COMMAND_ATTEMPTS: Final = 3  # attempts to find a command whose reply reveals a change


class ScenarioFeatures(NamedTuple):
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
        rewritten = [c for c in in_group if c.words[0] in REWRITTEN_COMMANDS]
        own = [c for c in rewritten if c.group == group]
        kinds = (
            in_group,
            [*filter(has_several_keys, in_group)],
            [*own, *own, *rewritten] or in_group,
        )
        found[group] = GroupGenerators(*(CommandGenerator(model, each) for each in kinds))
    return found


class ScenarioGenerator:
    """Generates one multi-connection scenario of random commands.

    It tracks, in a model of Redis, the data that result if no command is rejected.
    """

    def __init__(
        self,
        rng: random.Random,
        model: Any,
        generators: Mapping[str, GroupGenerators],
        features: ScenarioFeatures,
    ) -> None:
        self._rng = rng
        self._model = model
        self._generators = generators
        self._features = features
        self._group = pick(
            rng, [group for group in generators for _ in range(GROUP_WEIGHTS[group])]
        )
        self._generator = generators[self._group].every
        self._times = SHORT_TTLS if chance(rng, 30) else LONG_TTLS
        # The data in the Redis model: now, and before the scenario last changed keys.
        self._state = self._state_before_change = model.init()
        self._connections: Sequence[str] = FIRST_CONNECTIONS
        self._steps: list[Step] = []

    def generate(self) -> list[Step]:
        """Return the scenario's steps: initial writes, rounds of racing commands, final reads."""
        if chance(self._rng, SINGLE_WRITER_PERCENT):
            self._add_expiry_replication_steps()
            return self._steps
        self._populate_keys()
        for later_connections in LATER_CONNECTIONS[: self._rng.randint(1, len(LATER_CONNECTIONS))]:
            count, known = len(self._steps), self._state
            share = self._rng.randrange(100)
            if share < 12:
                self._add_overlapping_writes()
            elif share < 22 and self._state:
                self._add_ttl_extension()
            elif share < 28:
                self._add_abandoned_blocking_command()
            elif share < 31:
                self._add_write_by_woken_client()
            elif share < 35 and self._state:
                self._add_expiry_of_watched_key()
            elif share < 38:
                self._add_timeout_on_emptied_list()
            else:
                self._add_round(later_connections)
            if len(msgspec.json.encode(self._steps)) > MAX_STEPS_BYTES:
                del self._steps[count:]
                self._state = known
                break
        final_reads = [
            command
            for key in KEYS
            for command in self._generator.full_state_reads(self._state, key, MODEL_TIME_MS)
        ]
        self._steps += [Step(FINAL_READ_CONNECTION, [command]) for command in final_reads[:10]]
        return self._steps

    # --- parts of a scenario

    def _add_expiry_replication_steps(self) -> None:
        """Write keys that have a TTL or have just expired, then read them on a replica.

        There are only a few writes, because later writes would hide a divergence.
        """
        rng, connection = self._rng, FIRST_CONNECTIONS[0]
        setup_commands = PENDING_ENTRY_SETUP if self._group == "stream" and chance(rng, 70) else ()
        self._steps += [
            Step(connection, [self._apply_to_model(command)]) for command in setup_commands
        ]
        self._steps += [
            Step(connection, [self._random_tracked_write()])
            for _ in range(rng.randint(2, 6 - len(setup_commands)))
        ]
        filled_state, expired_keys = self._state, []
        for key in KEYS:
            share = (
                rng.randrange(100)
                if self._model.contents(filled_state, key, MODEL_TIME_MS)
                else 100
            )
            if share < 35:
                expired_keys.append(key)
                self._apply_to_model(["DEL", key])
                self._steps.append(Step(connection, [["PEXPIRE", key, "1"]]))
            elif share < 80:
                long = LONG_TTLS["milliseconds"][0]
                self._steps.append(Step(connection, [self._apply_to_model(["PEXPIRE", key, long])]))
        self._set_delay(3 if expired_keys else 0)
        if expired_keys and chance(rng, 60):  # a server with a backlog has not set the TTL yet
            self._set_delay(AWAIT_REPLY)
            self._steps.append(Step(PAUSE, [], 2))
        if expired_keys and chance(rng, 40):  # a command that only blocks may delete the key too
            blocked = _brief_blocking_pop(expired_keys.pop())
            self._steps.append(Step(connection, [blocked], AWAIT_REPLY))
        writes = [
            self._apply_to_model(
                self._generator.modifying_command(filled_state, key, MODEL_TIME_MS)
            )
            for key in expired_keys[:1]
        ]
        for _ in range(rng.randint(1, 3)):
            generators = self._generators[self._group]
            generator = generators.rewritten if chance(rng, 65) else generators.every
            writes.append(
                self._apply_to_model(self._random_command_from(generator, self._state, reads=False))
            )
        self._send(connection, writes)
        self._set_delay(AWAIT_REPLY)
        self._steps.append(Step(PAUSE, [], REPLICA_READ_DELAYS_MS[0]))
        reader = REPLICA if self._features.replicas else FINAL_READ_CONNECTION
        for key in KEYS:
            if self._model.contents(self._state, key, MODEL_TIME_MS):
                self._steps.append(Step(reader, [self._read_command_for(key)]))
                if self._model.supports_name(["PEXPIRETIME"]):
                    self._steps.append(Step(reader, [["PEXPIRETIME", key]]))

    def _add_abandoned_blocking_command(self) -> None:
        """Close a blocked connection, then write the key that it was waiting for."""
        connection, blocked = f"q{len(self._steps)}", self._blocking_command(BLOCK_TIMEOUTS_MS[-1])
        waking_write = _waking_write(blocked)
        assert waking_write is not None
        self._steps += [
            Step(connection, [blocked], 3),
            Step(connection, [[HANG_UP]], AFTER_DISCONNECT_MS),
        ]
        self._steps.append(
            Step(self._connections[0], [self._apply_to_model(waking_write)], AWAIT_REPLY)
        )
        self._steps.append(
            Step(self._connections[0], [self._read_command_for(waking_write[1])], AWAIT_REPLY)
        )

    def _add_write_by_woken_client(self) -> None:
        """Watch a key that a blocked BLMOVE writes when another client wakes it."""
        watcher, blocked, writer = self._connections
        absent = [key for key in KEYS if not self._model.contents(self._state, key, MODEL_TIME_MS)]
        if len(absent) < 2:
            return
        source, destination = self._rng.sample(absent, 2)
        blmove = ["BLMOVE", source, destination, "LEFT", "RIGHT", str(BLOCK_TIMEOUTS_MS[-1] / 1000)]
        self._steps += [
            Step(watcher, [["WATCH", destination]], AWAIT_REPLY),
            Step(blocked, [blmove], 2),
        ]
        self._steps.append(
            Step(writer, [["RPUSH", source, "w"]], pick(self._rng, (1, AWAIT_REPLY)))
        )
        self._apply_to_model(["RPUSH", destination, "w"])
        self._begin_transaction(watcher, [self._read_command_for(destination)])
        self._steps += [Step(watcher, [["EXEC"]]), Step(PAUSE, [], AWAIT_REPLY)]

    def _add_expiry_of_watched_key(self) -> None:
        """Watch a key that already has a TTL, so that only its expiry aborts the transaction."""
        watcher, key = self._connections[0], self._choose_key()
        read = self._read_command_for(key)
        self._steps += [
            Step(watcher, [["PEXPIRE", key, str(SHORT_TTL_MS)]]),
            Step(watcher, [["WATCH", key]]),
            Step(watcher, [read], SHORT_TTL_MS + pick(self._rng, WRITE_GAPS_MS)),
        ]
        self._apply_to_model(["DEL", key])
        self._begin_transaction(watcher, [read])
        self._steps.append(Step(watcher, [["EXEC"]], AWAIT_REPLY))

    def _add_timeout_on_emptied_list(self) -> None:
        """Let a blocking command time out while the pop of the last element may be uncommitted."""
        (writer, blocked, _), key = self._connections, self._choose_key()
        self._steps += [
            Step(writer, [self._apply_to_model(["DEL", key])]),
            Step(writer, [["RPUSH", key, "w"]], AWAIT_REPLY),
            Step(writer, [["LPOP", key]], 1),
            Step(blocked, [_brief_blocking_pop(key)]),
            Step(PAUSE, [], AWAIT_REPLY),
        ]

    def _populate_keys(self) -> None:
        rng = self._rng
        max_writes = 7 if self._group == "stream" else 4
        commands = [self._random_tracked_write() for _ in range(rng.randint(0, max_writes))]
        if self._state and chance(rng, 40):
            ms = pick(rng, self._times["milliseconds"][:-1])
            commands.append(self._apply_to_model(["PEXPIRE", self._choose_key(), ms]))
        if commands:
            self._send(FIRST_CONNECTIONS[0], commands)
            self._set_delay(AWAIT_REPLY)

    def _add_round(self, later_connections: Sequence[str]) -> None:
        """Add a round of racing commands to the scenario.

        Some connections begin a transaction or block, one changes keys, and the others finish.

        Args:
            later_connections: The connections to use if the round waits for another primary.
        """
        rng, features = self._rng, self._features
        self._state_before_change = self._state
        writer, *others = rng.sample(self._connections, len(self._connections))
        if features.replicas and chance(rng, 25):
            others[0] = REPLICA
        if features.strangers and chance(rng, 45 if features.moving else 20):
            others[1] = STRANGER
        begun = {connection: self._begin_watch_multi_or_block(connection) for connection in others}
        share = rng.randrange(100)
        waits_for_new_primary = share < 20 or (features.moving and share >= 65)
        if waits_for_new_primary:
            self._steps.append(Step(MOVE, [], PRIMARY_CHANGE_WAIT_MS))
            self._connections, writer = later_connections, later_connections[0]
        elif share < 40:
            self._steps.append(Step(PAUSE, [], pick(rng, PAUSES_MS)))
        if not waits_for_new_primary and self._state and chance(rng, 12):
            self._add_key_expiry(writer)
        elif waits_for_new_primary or chance(rng, 92):
            self._change_keys(
                writer, wakes=next((started for started in begun.values() if started), ())
            )
            self._set_delay(
                AWAIT_REPLY
                if chance(rng, 80 if waits_for_new_primary else 20)
                else pick(rng, RACE_DELAYS_MS)
            )
        # Sometimes wait for a second change of primary, which may bring back the old primary.
        if waits_for_new_primary and chance(rng, 60 if features.moving else 35):
            self._steps.append(Step(MOVE, [], PRIMARY_CHANGE_WAIT_MS // 2))
        changed = [key for key in KEYS if self._has_changed(key)]
        for connection, key in zip(
            OBSERVER_CONNECTIONS, changed if changed[1:] or chance(rng, 40) else (), strict=False
        ):
            self._steps.append(Step(connection, [self._read_command_for(key)]))
        for connection in others:
            self._finish_or_observe(connection, begun[connection])
        if changed and features.replicas and chance(rng, 30):  # replicas apply the change later
            self._steps.append(Step(PAUSE, [], pick(rng, REPLICA_READ_DELAYS_MS)))
            self._steps.append(Step(REPLICA, [self._read_command_for(changed[0])]))
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _begin_watch_multi_or_block(self, connection: str) -> Words | None:
        """Randomly start a WATCH, MULTI or blocking command on a connection; return it, if any."""
        rng, share = self._rng, self._rng.randrange(100)
        # When slots migrate, block more often and for longer, so that a blocked command spans a
        # migration.
        moving = self._features.moving
        if share < (35 if moving else 45):
            return None
        if connection == REPLICA and self._group == "stream":
            self._steps.append(
                Step(connection, [command := self._blocking_command(BLOCK_TIMEOUTS_MS[-1])], 2)
            )
            return command
        if share < 60 and connection in self._connections:
            command = self._blocking_command(
                pick(rng, BLOCK_TIMEOUTS_MS[-1:] if moving else BLOCK_TIMEOUTS_MS)
            )
            self._steps.append(Step(connection, [command], 2))
            return command
        begun: Words = ["MULTI"]
        if share < 85:
            for _ in range(pick(rng, (1, 1, 2))):
                begun = ["WATCH", *rng.sample(KEYS, pick(rng, (1, 2, 3)))]
                self._steps.append(Step(connection, [begun]))
                if chance(rng, 50):
                    self._steps.append(Step(connection, [self._read_command_for(begun[1])]))
        if share >= 75:
            commands = [self._read_command_for(key) for key in KEYS[: pick(rng, (1, 3, 3))]]
            self._begin_transaction(
                connection, commands if chance(rng, 65) else [*commands, self._untracked_write()]
            )
            begun = ["MULTI"]
        self._set_delay(AWAIT_REPLY)
        return begun

    def _change_keys(self, connection: str, wakes: Words) -> None:
        """Add steps that change keys, usually so as to wake the blocked command `wakes`."""
        rng = self._rng
        self._state_before_change = self._state
        if self._features.flushes and chance(rng, 20):
            self._state = self._model.init()
            if chance(rng, 50):
                self._steps.append(Step(connection, [[pick(rng, ("FLUSHALL", "FLUSHDB"))]]))
            else:  # include a key, so that another shard rejects the transaction
                self._begin_transaction(connection, [["EXISTS", KEYS[0]], ["FLUSHALL"]])
                self._steps.append(Step(connection, [["EXEC"]]))
            return
        waking_write = _waking_write(wakes) if chance(rng, 80) else None
        commands = [self._apply_to_model(waking_write)] if waking_write else []
        commands += [
            self._random_tracked_write()
            for _ in range(pick(rng, (1, 1, 1, 1, 2, 3, 4)) - len(commands))
        ]
        if chance(rng, 15):
            commands.append(self._apply_to_model(commands[-1]))
        self._send(connection, commands)

    def _add_overlapping_writes(self) -> None:
        """Make two changes, then read both keys while perhaps only the first is committed."""
        rng = self._rng
        first, second, reader = rng.sample(self._connections, len(self._connections))
        one, other = rng.sample(KEYS, 2)
        for connection, key, ms in (
            (first, one, pick(rng, WRITE_GAPS_MS)),
            (pick(rng, (first, second, second)), pick(rng, (one, other, other)), 1),
        ):
            self._state_before_change = self._state
            command = self._generator.modifying_command(self._state, key, MODEL_TIME_MS)
            command = [*command[:-1], str(len(self._steps))]  # a unique value
            self._steps.append(Step(connection, [self._apply_to_model(command)], ms))
        self._send_atomically(
            reader, [self._read_command_for(key) for key in rng.sample((one, other), 2)]
        )
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _add_ttl_extension(self) -> None:
        """Set a short TTL, then extend it before it expires.

        A replica that applies the extension late, or has a skewed clock, must still keep the key.
        """
        rng, key = self._rng, self._choose_key()
        extension = pick(rng, (["PERSIST", key], ["PEXPIRE", key, LONG_TTLS["milliseconds"][0]]))
        for command, ms in (
            (["PEXPIRE", key, str(SHORT_TTL_MS)], SHORT_TTL_MS // 2),
            (extension, AWAIT_REPLY),
        ):
            self._steps.append(Step(self._connections[0], [self._apply_to_model(command)], ms))
            if self._features.replicas:
                self._steps.append(Step(REPLICA, [self._read_command_for(key)], 0))
        self._steps.append(Step(PAUSE, [], AWAIT_REPLY))

    def _add_key_expiry(self, connection: str) -> None:
        """Let keys expire, and continue at about the time when the server actively deletes them."""
        keys = dict.fromkeys(self._choose_key() for _ in range(pick(self._rng, (1, 4))))
        self._steps += [
            Step(connection, [self._apply_to_model(["PEXPIRE", k, str(SHORT_TTL_MS)])])
            for k in keys
        ]
        self._set_delay(SHORT_TTL_MS + self._rng.randint(5, 16 * len(keys)))
        self._state_before_change = self._state
        self._apply_to_model(["DEL", *keys])

    def _finish_or_observe(self, connection: str, begun: Words | None) -> None:
        """Finish a connection's transaction or blocking command, or read the changed keys on it."""
        rng = self._rng
        if begun is None and connection in self._connections and chance(rng, 12):
            self._steps.append(Step(connection, [self._blocking_command(BLOCK_TIMEOUTS_MS[0])]))
        # Block again, to test that state left over from the first wait does not wake the client.
        elif begun and _waking_write(begun) and chance(rng, 30):
            self._steps.append(Step(connection, [self._blocking_command(BLOCK_TIMEOUTS_MS[-1])]))
        elif begun is None or begun[0] not in ("WATCH", "MULTI"):
            probes = [
                self._command_revealing_change(connection) for _ in range(pick(rng, (1, 1, 2)))
            ]
            # Sometimes send a write to a node that is not the key's primary, which must reject it.
            attempts_write = connection in (REPLICA, STRANGER) and chance(rng, 30)
            self._send(connection, [self._untracked_write(), *probes] if attempts_write else probes)
        else:
            if begun[0] == "WATCH":
                if chance(rng, 15):
                    self._steps.append(
                        Step(connection, [pick(rng, (["WATCH", *KEYS[2:]], ["UNWATCH"]))])
                    )
                self._begin_transaction(
                    connection,
                    [
                        self._command_revealing_change(connection)
                        if chance(rng, 60)
                        else self._untracked_write()
                    ],
                )
            self._steps.append(Step(connection, [["EXEC" if chance(rng, 92) else "DISCARD"]]))
        self._set_delay(pick(rng, (0, 0, 1, 5)))

    # --- ways to send commands

    def _send(self, connection: str, commands: Sequence[Words]) -> None:
        """Send commands one after the other, in a transaction, or in a script."""
        if chance(self._rng, 60 if len(commands) == 1 else 40):
            self._steps += [
                Step(connection, [command])
                for command in self._maybe_insert_invalid_command(commands)
            ]
        else:
            self._send_atomically(connection, commands)

    def _send_atomically(self, connection: str, commands: Sequence[Words]) -> None:
        rng, features = self._rng, self._features
        if chance(rng, 55):
            self._begin_transaction(connection, commands)
            self._steps.append(Step(connection, [["EXEC"]]))
        elif features.loops:
            self._steps.append(Step(connection, commands, script="loop"))
        elif features.strangers and chance(rng, 80 if connection == STRANGER else 30):
            self._steps.append(Step(connection, commands, script="undeclared"))
        else:
            self._steps.append(Step(connection, commands, script="declared"))

    def _begin_transaction(self, connection: str, commands: Sequence[Words]) -> None:
        """Add MULTI and the commands, but not yet EXEC."""
        self._steps += [
            Step(connection, [command])
            for command in (["MULTI"], *self._maybe_insert_invalid_command(commands))
        ]

    def _maybe_insert_invalid_command(self, commands: Sequence[Words]) -> list[Words]:
        """Return the commands, occasionally with an extra command that the server may reject."""
        rng, found = self._rng, list(commands)
        if chance(rng, 8):
            found.insert(rng.randint(0, len(found)), pick(rng, REJECTED_COMMANDS))
        return found

    def _set_delay(self, ms: int) -> None:
        """Set the delay between the scenario's latest step and the next one."""
        self._steps[-1] = replace(self._steps[-1], then_ms=ms)

    # --- commands

    def _choose_key(self) -> str:
        """Choose a key that exists, or any key if none does."""
        existing = [key for key in KEYS if self._model.contents(self._state, key, MODEL_TIME_MS)]
        return pick(self._rng, existing or KEYS)

    def _has_changed(self, key: str) -> bool:
        name = key.encode()
        return any(item.key == name for item in set(self._state_before_change) ^ set(self._state))

    def _read_command_for(self, key: str) -> Words:
        """Return a command that reads a whole key, by its previous type if it was just deleted."""
        exists = self._model.contents(self._state, key, MODEL_TIME_MS)
        return self._generator.read_back(
            self._state if exists else self._state_before_change, key, MODEL_TIME_MS
        )

    def _random_command(self, known: Any, *, reads: bool) -> Words:
        rng = self._rng
        group = pick(rng, list(self._generators)) if chance(rng, 10) else self._group
        generators = self._generators[group]
        generator = generators.several if known and chance(rng, 20) else generators.every
        return self._random_command_from(generator, known, reads=reads)

    def _random_command_from(
        self, generator: CommandGenerator, known: Any, *, reads: bool
    ) -> Words:
        command = generator.generate(
            self._rng, known, KEY_POOL_NAMES, reads=reads, time_ms=MODEL_TIME_MS, times=self._times
        ).words
        if "BLOCK" in command:
            return self._read_command_for(self._choose_key())
        return [
            [arg[0], min(arg[1], MAX_PAYLOAD_BYTES)] if isinstance(arg, list) and arg[1:] else arg
            for arg in command
        ]

    def _apply_to_model(self, command: Words) -> Words:
        """Apply a command to the data in the Redis model, and return the command."""
        after = self._model.step(self._state, "write", freeze([list(command), None]), False)
        if not hasattr(after, "states"):  # otherwise the result is nondeterministic
            self._state = after
        return command

    def _random_tracked_write(self) -> Words:
        if self._state and chance(self._rng, 10):
            return self._apply_to_model(["DEL", self._choose_key()])
        return self._apply_to_model(self._random_command(self._state, reads=False))

    def _untracked_write(self) -> Words:
        """Return a write without a TTL. It is not applied to the model, since it may not run."""
        return self._generator.modifying_command(self._state, self._choose_key(), MODEL_TIME_MS)

    def _command_revealing_change(self, connection: str) -> Words:
        """Try to find a command whose reply differs before and after the last write.

        A replica gets no writes, and no commands that depend on its clock.
        """
        rng, predict_reply = self._rng, self._model.expected_reply
        states = self._state_before_change, self._state
        for _ in range(
            REVEALING_COMMAND_ATTEMPTS if self._state_before_change != self._state else 1
        ):
            command = self._random_command(
                pick(rng, states), reads=connection == REPLICA or chance(rng, 65)
            )
            if connection == REPLICA and command[0].endswith(TTL_QUERIES):
                continue
            if len({predict_reply(state, command, ()) for state in states}) > 1:
                return self._apply_to_model(command)
        plain = [command for key in KEYS for command in (self._read_command_for(key), ["GET", key])]
        plain += [["EXISTS", *rng.sample(KEYS, 3)], ["MGET", *rng.sample(KEYS, 3)]]
        if connection != REPLICA:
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
        absent = [key for key in KEYS if not self._model.contents(self._state, key, MODEL_TIME_MS)]
        keys = rng.sample(absent or KEYS, min(len(absent) or 1, pick(rng, (1, 2))))
        seconds = str(ms / 1000)
        if self._group == "stream":
            contents = self._model.contents(self._state, key := self._choose_key(), MODEL_TIME_MS)
            last = "-".join(map(str, contents.last_id)) if contents else "0-0"
            return ["XREAD", "BLOCK", str(ms), "STREAMS", key, last]
        if self._group in ("sorted-set", "geo"):
            return [pick(rng, ("BZPOPMIN", "BZPOPMAX")), *keys, seconds]
        if chance(rng, 30):
            return ["BLMOVE", keys[0], pick(rng, KEYS), "LEFT", "RIGHT", seconds]
        return [pick(rng, ("BLPOP", "BRPOP")), *keys, seconds]


def _brief_blocking_pop(key: str) -> Words:
    return ["BLPOP", key, str(BLOCK_TIMEOUTS_MS[0] / 1000)]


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
