"""Generates commands as the `commands` workload does, and checks their replies.

The replies come from a real server or from the Python command engine in this process, and are
compared with the checker's model of Redis.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Any

import redis.exceptions as rx

from harness.generators import Context
from harness.history.columns import freeze
from harness.history.operations import Op
from harness.models.base import INCONSISTENT
from harness.plugins.fuzzers.commands.workload import CommandsWorkload
from harness.redis.resp import Command, Error, to_resp2
from harness.workloads.base import WorkloadOptions
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.models.base import AnyOf, any_of
from targets.engine.models.sequential import CommandModel
from targets.engine.protocol import Context as EngineContext
from targets.engine.state import State

START_TIME_MS = 1_800_000_000_000
CommandRewrite = Callable[[Command], Command]


class InProcessConnection:
    """A fake Redis connection that executes commands in this process, in the Python engine.

    Args:
        rewrite_command: Maps each command to the command that is really executed, to simulate a
            faulty server.
    """

    fenced = False

    def __init__(self, rewrite_command: CommandRewrite = lambda command: command) -> None:
        self._rewrite_command = rewrite_command
        self._state = State(sharded=True)
        self._rng = random.Random(0)
        self._queue: list[Command] | None = None
        self._watched: set[bytes] = set()
        self._watched_key_written = False

    async def call(self, *arguments: Any) -> Any:
        (reply,) = await self.calls(arguments)
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        return [self._handle_command(tuple(_encode_argument(w) for w in each)) for each in commands]

    async def close(self) -> None:
        """Do nothing, because there is no socket to close."""

    def _handle_command(self, command: Command) -> Any:
        name = command[0].decode()
        documented = CommandModel().command_docs() if name == "COMMAND" else ([], [])
        seconds, rest = divmod(_time_ms(), 1000)
        canned_replies = {
            "INFO": "redis_version:7.0.15\r\n",
            "ROLE": ["master", 0, []],
            "UNWATCH": "OK",
            "TIME": [str(seconds), str(rest * 1000)],
            "COMMAND": documented[len(command) < 2],
        }
        if name in canned_replies:
            return canned_replies[name]
        if name == "WATCH":
            self._watched, self._watched_key_written = {command[1]}, False
            return "OK"
        if name == "MULTI":
            self._queue = []
            return "OK"
        if name == "EXEC":
            expired = any(self._state.is_expired(key, _time_ms()) for key in self._watched)
            queue, self._queue, self._watched = self._queue or [], None, set()
            return (
                None
                if self._watched_key_written or expired
                else [self._execute(each) for each in queue]
            )
        if self._queue is not None:
            self._queue.append(command)
            return "QUEUED"
        return self._execute(command)

    def _execute(self, command: Command) -> Any:
        call = Call(self._state, COMMANDS, EngineContext(_time_ms(), self._rng))
        reply = call.run(self._rewrite_command(command))
        self._watched_key_written = self._watched_key_written or not self._watched.isdisjoint(
            call.writes
        )
        return _as_redis_py_reply(to_resp2(reply))


def _time_ms() -> int:
    return START_TIME_MS + int(asyncio.get_running_loop().time() * 1000)


def _encode_argument(argument: Any) -> bytes:
    return argument if isinstance(argument, bytes) else str(argument).encode()


def _as_redis_py_reply(reply: Any) -> Any:
    """Convert an engine reply to the value that redis-py would return."""
    if isinstance(reply, Error):
        return rx.ResponseError(str(reply))
    if isinstance(reply, list):
        return [_as_redis_py_reply(each) for each in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


async def run_generated_operations(
    connection: Any, version: str, seed: int, count: int
) -> list[Op]:
    """Run `count` generated operations on one connection, and return their completions.

    Operations on a group of keys are omitted from the result if that group uses hash field TTLs.
    """
    workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=1, server=version))
    await workload.prepare(connection)
    generator, rng = workload.generator(), random.Random(seed)
    done = []
    for i in range(count):
        step = generator.next(Context(i, 0, 0, rng, 1, 1, 1))
        assert step is not None
        assert isinstance(step[0], Op)
        done.append(await workload.apply(connection, step[0]))
        generator = step[1].update(Context(i, 0, 0, rng, 1, 1, 1), done[-1])
    return [op for op in done if not workload.has_field_ttls(op.value[0])]


def model_mismatches(ops: Sequence[Op], version: str) -> list[Any]:
    """Return [command, reply, …] for each operation that contradicts the model of a Redis
    version."""
    model = CommandModel.of(version)
    model.slack_ms = 50
    states: dict[int, Any] = {}
    found = []
    for op in ops:
        group, seen = op.value
        value, state = (
            freeze(seen),
            _states_after_expiry(model, states.get(group, model.init()), seen),
        )
        states[group] = model.step(state, op.f, value, True)
        if states[group] is INCONSISTENT:
            found.append(seen)
            states[group] = model.followed(state, op.f, value)
    return found


def _states_after_expiry(model: CommandModel, state: Any, seen: Any) -> Any:
    """Return the possible states of a group of keys, given that keys may have expired.

    A key may have expired if its earliest expiry time had passed when the command returned.
    """
    returned = seen[-1] if len(seen) > 2 else 0
    states = set(state.states) if isinstance(state, AnyOf) else {state}
    for each in list(states):
        for item in each:
            if item.deadline is not None and item.deadline[0] <= returned:
                value = item.key.decode(), item.deadline[0]
                after = {model.step(before, "expire", value, True) for before in states}
                states |= after - {INCONSISTENT}
    return any_of(states)
