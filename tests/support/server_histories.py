"""Generates multi-client histories from a fake server that executes random commands.

The server can lose acknowledged writes or reply incorrectly.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.resp import to_resp2
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.frozen_state import copy_value
from targets.engine.protocol import Context
from targets.engine.state import State

START_TIME_MS = 1_800_000_000_000
Arguments = list[Any]
ReplyCorruption = Callable[[Arguments, Any], Any]


@dataclass
class ServerWithClients:
    """A simulated server and its clients.

    Attributes:
        keys: The number of keys per data type.
        unheard: The fraction of commands that get no reply.
        expiring: The fraction of SET commands that set a TTL.
        transactions: The fraction of operations that start a transaction.
        lie: Takes a command and its correct reply, and returns the reply to send.
        ahead: The maximum number of commands in flight per client.
        at_once: The upper bound on the delay of a command, in ms.
        late: The upper bound on the delay of a reply, in ms.
    """

    rng: random.Random
    clients: int = 4
    keys: int = 2
    unheard: float = 0.0
    expiring: float = 0.0
    transactions: float = 0.1
    ahead: int = 1
    at_once: int = 6
    late: int = 6
    lie: ReplyCorruption = lambda words, reply: reply
    node: str = "n1"
    history: list[Op] = field(default_factory=list)
    state: State = field(default_factory=lambda: State(sharded=True))
    now_ms: int = 0

    def __post_init__(self) -> None:
        self._model = RecordedCommands()
        # By client, the earliest time in ms at which it can send its next command.
        self._next_send_ms = dict.fromkeys(range(1, self.clients + 1), 0)
        # By client, the execution time and the reply time of each command.
        self._sent: dict[int, list[tuple[int, int]]] = {client: [] for client in self._next_send_ms}
        # By client, the ID of a WATCH whose EXEC is pending.
        self._pending_watch: dict[int, str] = {}
        self._watches: dict[str, dict[bytes, Any]] = {}
        self._write_counts: dict[bytes, int] = {}
        self._last_watch_id = 0
        self._next_process_id = 10**6

    def run(
        self,
        count: int,
        draw: Callable[[random.Random, int], Arguments] | None = None,
        on_executed: Callable[[int], None] = lambda executed: None,
    ) -> None:
        """Execute `count` operations and add them to the history.

        Args:
            draw: Takes the random source and the operation's index, and returns a command. By
                default, commands are random.
            on_executed: Called after each operation with the number executed so far.
        """
        schedule = []
        for i in range(count):
            client = min(self._next_send_ms, key=lambda c: (self._next_send_ms[c], c))
            called = self._next_send_ms[client] + self.rng.randrange(3)
            sent = self._sent[client]
            before = sent[-1] if sent else (0, 0)
            executed = max(before[0], called + self.rng.randrange(self.at_once))
            returned = max(before[1], executed + self.rng.randrange(self.late))
            sent.append((executed, returned))
            answered = sent[-self.ahead][1] + 1 if len(sent) >= self.ahead else 0
            self._next_send_ms[client] = max(called, answered)
            command = self._next_operation(client) if draw is None else draw(self.rng, i)
            # A process in a history has one operation in flight at a time, so pipelined commands
            # get separate process IDs.
            process_id = client + 10**6 * (len(sent) % self.ahead)
            schedule.append((executed, i, process_id, called, returned, command))
        for number, (executed, _, process_id, called, returned, command) in enumerate(
            sorted(schedule), 1
        ):
            self._execute(process_id, called, executed, returned, command)
            on_executed(number)
        self.now_ms = max(self._next_send_ms.values(), default=0)

    def recorded(self) -> Recorded:
        """Return the history so far."""
        # An operation that starts exactly when another ends is concurrent with it.
        order = sorted(self.history, key=lambda op: (op.time, op.type != "invoke"))
        history = History()
        for i, op in enumerate(order):
            op.index = i
            history.append(op)
        return Recorded(history)

    def roll_back(self, state: State, node: str) -> None:
        """Roll back to an earlier state, as a failover that loses writes does.

        The clients send their next commands only after all earlier commands have their replies.
        """
        self.state, self.node = state, node
        self._next_send_ms = dict.fromkeys(self._next_send_ms, self.now_ms + 1)

    def saved(self) -> State:
        """Return a copy of the server's data."""
        copy = State(sharded=True)
        for key, value in self.state.values.items():
            copy.put(key, copy_value(value))
        for key, end in self.state.expires.items():
            copy.set_expiry(key, end)
        return copy

    # --- commands

    def _next_operation(self, client: int) -> Arguments:
        rng = self.rng
        number = self._pending_watch.pop(client, None)
        if number is not None:
            return ["EXEC", [number], [self._random_command(), self._random_command()]]
        share = rng.random()
        if share < self.transactions / 2:
            return ["EXEC", [], [self._random_command() for _ in range(rng.randrange(1, 4))]]
        if share < self.transactions:
            self._last_watch_id += 1
            key = self._random_key(rng.choice("slhzc"))
            self._pending_watch[client] = str(self._last_watch_id)
            return ["WATCH", str(self._last_watch_id), key]
        return self._random_command()

    def _random_key(self, kind: str) -> str:
        return f"{kind}{self.rng.randrange(self.keys)}"

    def _random_command(self) -> Arguments:
        rng, value = self.rng, str(self.rng.randrange(100))
        command = rng.choice(
            [
                lambda: ["SET", self._random_key("s"), value],
                lambda: ["GET", self._random_key("s")],
                lambda: ["MGET", self._random_key("s"), self._random_key("s")],
                lambda: ["APPEND", self._random_key("s"), value],
                lambda: ["DEL", self._random_key(rng.choice("slhzc"))],
                lambda: ["INCRBY", self._random_key("c"), value],
                lambda: ["RPUSH", self._random_key("l"), value],
                lambda: ["LPOP", self._random_key("l")],
                lambda: ["LRANGE", self._random_key("l"), "0", "-1"],
                lambda: ["LMOVE", self._random_key("l"), self._random_key("l"), "LEFT", "RIGHT"],
                lambda: ["HSET", self._random_key("h"), f"f{rng.randrange(3)}", value],
                lambda: ["HGETALL", self._random_key("h")],
                lambda: ["SADD", self._random_key("z"), value],
                lambda: ["SPOP", self._random_key("z")],
                lambda: ["SMEMBERS", self._random_key("z")],
                lambda: ["XADD", self._random_key("x"), "*", "f", value],
                lambda: ["XRANGE", self._random_key("x"), "-", "+"],
            ]
        )()
        if command[0] == "SET" and rng.random() < self.expiring:
            command += ["PX", str(rng.randrange(1, 60))]
        return command

    # --- execution

    def _execute(
        self, client: int, called: int, executed: int, returned: int, command: Arguments
    ) -> None:
        f = _operation_type(command)
        times = [START_TIME_MS + called, START_TIME_MS + returned + 1]
        # A process cannot continue after an `info` result, so use a new process for each operation
        # if replies can be lost.
        process = self._next_process_id if self.unheard else client
        answered = self.rng.random() >= self.unheard or command[0] == "WATCH"
        reply = None
        # A command without a reply takes effect half of the time.
        if answered or self.rng.random() < 0.5:
            reply = self.lie(command, self._execute_operation(f, command, START_TIME_MS + executed))
        self._next_process_id += 1
        request = [command, None, times[0], None]
        self.history.append(Op(0, called * 10**6, "invoke", process, f, ["g", request]))
        done = [command, reply, *times] if answered else request
        type_ = "ok" if answered else "info"
        end = Op(0, returned * 10**6, type_, process, f, ["g", done], node=self.node)  # type: ignore[arg-type]
        self.history.append(end)

    def _execute_operation(self, f: str, command: Arguments, time_ms: int) -> Any:
        if command[0] == "WATCH":
            keys = [key.encode() for key in command[2:]]
            self._watches[command[1]] = {key: self._key_version(key) for key in keys}
            return "OK"
        if command[0] == "EXEC":
            watched = [each for number in command[1] for each in self._watches[number].items()]
            if any(self._key_version(key) != before for key, before in watched):
                return None
            replies = [self._call_engine(each, time_ms) for each in command[2]]
        else:
            replies = self._call_engine(command, time_ms)
        return self._model.reply_to(f, command, replies)

    def _key_version(self, key: bytes) -> Any:
        """Return a value that changes whenever the key changes, to implement WATCH."""
        return (
            repr(self.state.values.get(key)),
            self.state.expires.get(key),
            self._write_counts.get(key),
        )

    def _call_engine(self, command: Sequence[str], time_ms: int) -> Any:
        call = Call(self.state, COMMANDS, Context(time_ms, self.rng))
        reply = to_resp2(call.run(tuple(word.encode() for word in command)))
        for key in call.writes:
            self._write_counts[key] = self._write_counts.get(key, 0) + 1
        return reply


def _operation_type(command: Arguments) -> str:
    if command[0] == "EXEC":
        return "exec"
    reads = {"WATCH", "DBSIZE", "GET", "MGET", "LRANGE", "HGETALL", "SMEMBERS", "XRANGE"}
    return "read" if command[0] in reads else "write"
