"""Generates multi-client histories from an engine that executes random commands, and can lose
acknowledged writes or reply incorrectly.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.resp import to_resp2
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.frozen_state import copied
from targets.engine.models.recorded import RecordedCommands
from targets.engine.protocol import Context
from targets.engine.state import State

BEGAN_MS = 1_800_000_000_000
Words = list[Any]
Lie = Callable[[Words, Any], Any]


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
    lie: Lie = lambda words, reply: reply
    node: str = "n1"
    history: list[Op] = field(default_factory=list)
    state: State = field(default_factory=lambda: State(sharded=True))
    now_ms: int = 0

    def __post_init__(self) -> None:
        self._model = RecordedCommands()
        # By client, the earliest time in ms at which it can send its next command.
        self._free = dict.fromkeys(range(1, self.clients + 1), 0)
        # By client, the execution time and the reply time of each command.
        self._sent: dict[int, list[tuple[int, int]]] = {client: [] for client in self._free}
        self._began: dict[int, str] = {}  # by client, the ID of a WATCH whose EXEC is pending
        self._watches: dict[str, dict[bytes, Any]] = {}
        self._writes: dict[bytes, int] = {}
        self._number = 0
        self._next = 10**6

    def run(
        self,
        count: int,
        draw: Callable[[random.Random, int], Words] | None = None,
        heard: Callable[[int], None] = lambda executed: None,
    ) -> None:
        """Execute `count` operations and add them to the history.

        Args:
            draw: Takes the random source and the operation's index, and returns a command. By
                default, commands are random.
            heard: Called after each operation with the number executed so far.
        """
        done = []
        for i in range(count):
            client = min(self._free, key=lambda c: (self._free[c], c))
            called = self._free[client] + self.rng.randrange(3)
            sent = self._sent[client]
            before = sent[-1] if sent else (0, 0)
            executed = max(before[0], called + self.rng.randrange(self.at_once))
            returned = max(before[1], executed + self.rng.randrange(self.late))
            sent.append((executed, returned))
            answered = sent[-self.ahead][1] + 1 if len(sent) >= self.ahead else 0
            self._free[client] = max(called, answered)
            words = self._words(client) if draw is None else draw(self.rng, i)
            # A process in a history has one operation in flight at a time, so pipelined commands
            # get separate process IDs.
            lane = client + 10**6 * (len(sent) % self.ahead)
            done.append((executed, i, lane, called, returned, words))
        for number, (executed, _, lane, called, returned, words) in enumerate(sorted(done), 1):
            self._execute(lane, called, executed, returned, words)
            heard(number)
        self.now_ms = max(self._free.values(), default=0)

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
        self._free = dict.fromkeys(self._free, self.now_ms + 1)

    def saved(self) -> State:
        """Return a copy of the state."""
        made = State(sharded=True)
        for key, value in self.state.values.items():
            made.put(key, copied(value))
        for key, end in self.state.expires.items():
            made.expire(key, end)
        return made

    # --- commands

    def _words(self, client: int) -> Words:
        rng = self.rng
        number = self._began.pop(client, None)
        if number is not None:
            return ["EXEC", [number], [self._command(), self._command()]]
        share = rng.random()
        if share < self.transactions / 2:
            return ["EXEC", [], [self._command() for _ in range(rng.randrange(1, 4))]]
        if share < self.transactions:
            self._number += 1
            key = self._key(rng.choice("slhzc"))
            self._began[client] = str(self._number)
            return ["WATCH", str(self._number), key]
        return self._command()

    def _key(self, kind: str) -> str:
        return f"{kind}{self.rng.randrange(self.keys)}"

    def _command(self) -> Words:
        rng, value = self.rng, str(self.rng.randrange(100))
        words = rng.choice(
            [
                lambda: ["SET", self._key("s"), value],
                lambda: ["GET", self._key("s")],
                lambda: ["MGET", self._key("s"), self._key("s")],
                lambda: ["APPEND", self._key("s"), value],
                lambda: ["DEL", self._key(rng.choice("slhzc"))],
                lambda: ["INCRBY", self._key("c"), value],
                lambda: ["RPUSH", self._key("l"), value],
                lambda: ["LPOP", self._key("l")],
                lambda: ["LRANGE", self._key("l"), "0", "-1"],
                lambda: ["LMOVE", self._key("l"), self._key("l"), "LEFT", "RIGHT"],
                lambda: ["HSET", self._key("h"), f"f{rng.randrange(3)}", value],
                lambda: ["HGETALL", self._key("h")],
                lambda: ["SADD", self._key("z"), value],
                lambda: ["SPOP", self._key("z")],
                lambda: ["SMEMBERS", self._key("z")],
                lambda: ["XADD", self._key("x"), "*", "f", value],
                lambda: ["XRANGE", self._key("x"), "-", "+"],
            ]
        )()
        if words[0] == "SET" and rng.random() < self.expiring:
            words += ["PX", str(rng.randrange(1, 60))]
        return words

    # --- execution

    def _execute(
        self, client: int, called: int, executed: int, returned: int, words: Words
    ) -> None:
        f = _kind(words)
        times = [BEGAN_MS + called, BEGAN_MS + returned + 1]
        # A process cannot continue after an `info` result, so use a new process for each operation
        # if replies can be lost.
        process = self._next if self.unheard else client
        answered = self.rng.random() >= self.unheard or words[0] == "WATCH"
        reply = None
        # A command without a reply takes effect half of the time.
        if answered or self.rng.random() < 0.5:
            reply = self.lie(words, self._reply(f, words, BEGAN_MS + executed))
        self._next += 1
        asked = [words, None, times[0], None]
        self.history.append(Op(0, called * 10**6, "invoke", process, f, ["g", asked]))
        done = [words, reply, *times] if answered else asked
        type_ = "ok" if answered else "info"
        end = Op(0, returned * 10**6, type_, process, f, ["g", done], node=self.node)  # type: ignore[arg-type]
        self.history.append(end)

    def _reply(self, f: str, words: Words, time_ms: int) -> Any:
        if words[0] == "WATCH":
            keys = [key.encode() for key in words[2:]]
            self._watches[words[1]] = {key: self._version(key) for key in keys}
            return "OK"
        if words[0] == "EXEC":
            watched = [each for number in words[1] for each in self._watches[number].items()]
            if any(self._version(key) != before for key, before in watched):
                return None
            replies = [self._called(each, time_ms) for each in words[2]]
        else:
            replies = self._called(words, time_ms)
        return self._model.reply_to(f, words, replies)

    def _version(self, key: bytes) -> Any:
        """Return a value that changes whenever the key changes, to implement WATCH."""
        return repr(self.state.values.get(key)), self.state.expires.get(key), self._writes.get(key)

    def _called(self, words: Sequence[str], time_ms: int) -> Any:
        call = Call(self.state, COMMANDS, Context(time_ms, self.rng))
        reply = to_resp2(call.run(tuple(word.encode() for word in words)))
        for key in call.writes:
            self._writes[key] = self._writes.get(key, 0) + 1
        return reply


def _kind(words: Words) -> str:
    if words[0] == "EXEC":
        return "exec"
    reads = {"WATCH", "DBSIZE", "GET", "MGET", "LRANGE", "HGETALL", "SMEMBERS", "XRANGE"}
    return "read" if words[0] in reads else "write"
