"""Queries a server's version, clock and commands, for the workloads of random commands."""

import asyncio
import contextlib
from typing import Any, NamedTuple

import redis.exceptions as rx

from harness.errors import UsageError
from harness.plugins.fuzzers.generation.docs import CommandDoc, fill_in_subcommands, read_docs
from harness.redis.client import RedisConnection, error_code, replies
from harness.redis.client.support import is_missing, missing_on
from harness.redis.client.version import query_version
from harness.redis.info import is_cluster_enabled
from harness.registry import load

FAST_ROUND_TRIP_MS = 1.0  # a round trip this short bounds the server's clock offset tightly enough
CLOCK_SYNC_TIMEOUT_MS = 700.0
_HINT = "; name the version that it imitates, as in --answers-as redis-7.0"


class ServerInfo(NamedTuple):
    """The properties of a server that command generation depends on.

    Attributes:
        model: The model that predicts the replies of the server's version.
        commands: The server's commands that use keys.
        ahead_ms: The server's clock minus the event loop's clock.
    """

    model: Any
    commands: list[CommandDoc]
    is_cluster: bool
    ahead_ms: float


def model_of(server: str) -> Any:
    """Return the model that predicts a server's replies, given its name and version."""
    return load("harness.models", "redis").of(server)


def modelled_commands(model: Any) -> list[CommandDoc]:
    """Return the commands with keys that the model's version has, up to those of Redis 7.0."""
    return read_docs(*model.command_docs())


def expected_commands(version: str) -> str:
    """Return the names of the commands with keys that a server of this version should have.

    For an unknown version, return only the commands that the ACL rule `-@dangerous` denies.
    """
    if not version or (model := model_of(version)).is_too_old:
        return "SORT SORT_RO"
    return " ".join(each.words[0] for each in modelled_commands(model))


async def has_aof_preamble(connection: RedisConnection) -> bool:
    """Return whether the server's AOF rewrites write a snapshot, as they do by default."""
    command = ("CONFIG", "GET", "aof-use-rdb-preamble")
    if is_missing(command, missing_on(connection)):
        return True
    (reply,) = await connection.calls(command)
    values = reply.values() if isinstance(reply, dict) else reply if isinstance(reply, list) else ()
    return "no" not in values and b"no" not in values


async def query_server(
    connection: RedisConnection, workload: str, answers_as: str = ""
) -> ServerInfo:
    """Query a server's version, commands and clock offset.

    Args:
        answers_as: The version to use instead of the version that the server reports.

    Raises:
        UsageError: If the server cannot run the workload named `workload`.
    """
    version = await query_version(connection)
    model = model_of(answers_as or version)
    if model.is_too_old:
        raise UsageError(
            f"--workload {workload} requires Redis 6.2 or later, but the server is {version}{_HINT}"
        )
    (cluster_info,) = await connection.calls(("INFO", "cluster"))
    ahead_ms = await _measure_clock_offset_ms(connection)
    if answers_as in ("", version):
        commands = await _query_commands(connection, workload, model)
    else:  # an imitation must accept the original's arguments, whatever it documents
        commands = modelled_commands(model)
        # The model describes no arguments of the commands that are newer than Redis 7.0.
        with contextlib.suppress(UsageError, ValueError, TypeError, LookupError):
            described = {each.words for each in commands}
            documented = await _query_commands(connection, workload, model)
            commands += [each for each in documented if each.words not in described]
    commands = [each for each in commands if not is_missing(each.words, missing_on(connection))]
    if {c.writes for c in commands} != {False, True}:
        raise UsageError(
            f"--workload {workload}: the server's COMMAND reply must list commands that read keys "
            f"and commands that write keys{_HINT}"
        )
    return ServerInfo(model, commands, is_cluster_enabled(cluster_info), ahead_ms)


async def _query_commands(
    connection: RedisConnection, workload: str, model: Any
) -> list[CommandDoc]:
    try:
        info = await connection.call("COMMAND")
    except rx.ResponseError as e:
        raise UsageError(
            f"--workload {workload} requires the server to support COMMAND: {e}{_HINT}"
        ) from e
    try:
        docs = await connection.call("COMMAND", "DOCS")
    except rx.ResponseError:  # before Redis 7.0
        docs, fallback_info = model.command_docs()
        info = fill_in_subcommands(info, fallback_info)
    return read_docs(docs, info)


async def _measure_clock_offset_ms(connection: RedisConnection) -> float:
    """Return a lower bound on the offset of the server's clock from the event loop's.

    A reply is stale by its return trip, so sample until a round trip is fast, and use the largest
    offset.
    """
    began, offsets = loop_ms(), []
    while True:
        sent = loop_ms()
        offsets.append(await query_clock_ms(connection) - loop_ms())
        if loop_ms() - sent <= FAST_ROUND_TRIP_MS or loop_ms() - began > CLOCK_SYNC_TIMEOUT_MS:
            return max(offsets)


async def query_clock_ms(connection: RedisConnection) -> float:
    """Return the time on the server's clock."""
    seconds, micros = replies.array("TIME", await connection.call("TIME"), length=2)
    return int(seconds) * 1000 + int(micros) / 1000


def loop_ms() -> float:
    """Return the time of the event loop, in ms."""
    return asyncio.get_running_loop().time() * 1000


def to_model_reply(reply: Any) -> Any:
    """Return a reply in which each error, even a nested one, is `{"error": code}`."""
    if isinstance(reply, Exception):
        return {"error": error_code(reply)}
    if isinstance(reply, list):
        return [to_model_reply(each) for each in reply]
    return reply
