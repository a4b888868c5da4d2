"""Tests the `commands` workload: command generation, classification and bug detection."""

import asyncio
import random
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

import pytest
import redis.exceptions as rx
from msgspec.structs import replace

from harness.errors import UsageError
from harness.generators import Context, Generator
from harness.history import History, Op
from harness.history.columns import freeze
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.commands.checker import (
    LinearizableCommands,
    count_command_effects,
    error_in,
)
from harness.plugins.fuzzers.commands.generator import READ_COMMANDS
from harness.plugins.fuzzers.commands.workload import CommandsWorkload, kind_of
from harness.redis.resp import Command
from harness.workloads.base import WorkloadOptions
from targets.engine.models.sequential import CommandModel
from tests.simulation.worlds import world
from tests.support.exploration import seeds, soak
from tests.support.generated_commands import (
    InProcessConnection,
    model_mismatches,
    run_generated_operations,
)


def test_pfcount_counts_as_a_write() -> None:
    """PFCOUNT stores the count in its key, so a PFCOUNT without a reply may have changed it.

    Regression test for a false positive: a later GETEX correctly returned the value with the stored
    count (workload `commands`, nemesis `partition-acks`, seed 109, on 2026-12-20).
    """
    assert kind_of(["PFCOUNT", "k"], reads=True) == "write"
    assert kind_of(["GET", "k"], reads=True) == "read"


def test_server_older_than_the_model_is_refused_as_a_usage_error() -> None:
    """Regression test: Redis 5.0.6 was reported as faulty for rejecting newer options."""

    class OldServer:
        async def call(self, *command: Any) -> str:
            assert command == ("INFO", "server")
            return "# Server\r\nredis_version:5.0.6\r\n"

    workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=4))
    with pytest.raises(UsageError, match=r"6\.2 or later, but the server is redis 5\.0\.6"):
        asyncio.run(workload.prepare(OldServer()))  # type: ignore[arg-type]


# Injected bugs, by name: the affected command, and a function that alters its arguments.
COMMAND_BUGS: dict[str, tuple[bytes, Callable[[Command], Command]]] = {
    "inserts after": (b"LINSERT", lambda c: tuple(b"AFTER" if w == b"BEFORE" else w for w in c)),
    "adds whole numbers": (b"HINCRBYFLOAT", lambda c: (*c[:3], c[3].partition(b".")[0])),
    "looks at two keys": (b"SINTER", lambda c: c[:3]),
    "overwrites": (b"ZADD", lambda c: tuple(w for w in c if w != b"NX")),
}


# For each bug, a sequence of commands whose last reply exposes the bug.
EXPOSING_COMMANDS = {
    "inserts after": ["RPUSH k a", "LINSERT k BEFORE a b", "LRANGE k 0 -1"],
    "adds whole numbers": ["HINCRBYFLOAT k f 1.5"],
    "looks at two keys": ["SADD a x y", "SADD b x y", "SADD c x", "SINTER a b c"],
    "overwrites": ["ZADD k 1 a", "ZADD k NX 2 a", "ZSCORE k a"],
}


class FixedLatencyConnection(InProcessConnection):
    """Each request takes a fixed simulated time, so that the same keys expire in every run."""

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        await asyncio.sleep(0.001)
        return await super().calls(*commands)


def connection_with_bug(bug: str) -> InProcessConnection:
    name, change = COMMAND_BUGS[bug]
    return FixedLatencyConnection(lambda c: change(c) if c[0] == name and len(c) > 3 else c)


@pytest.mark.parametrize("bug_name", COMMAND_BUGS)
def test_bug_in_a_single_command_is_detected(bug_name: str) -> None:
    async def send(connection: Any) -> list[Op]:
        workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=1))
        ops = [
            Op(0, 0, "invoke", 0, "write", [0, [line.split(), None]])
            for line in EXPOSING_COMMANDS[bug_name]
        ]
        return [await workload.apply(connection, op) for op in ops]

    assert not model_mismatches(world().run(send(FixedLatencyConnection())), "redis 7.0")
    ((command_arguments, _),) = model_mismatches(
        world().run(send(connection_with_bug(bug_name))), "redis 7.0"
    )
    assert command_arguments == EXPOSING_COMMANDS[bug_name][-1].split()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, nightly=1))
@pytest.mark.parametrize("bug_name", [b if b == "overwrites" else soak(b) for b in COMMAND_BUGS])
def test_generated_commands_detect_an_injected_bug(bug_name: str, seed: int) -> None:
    """Searches randomly, in sessions with as many operations as a run of six seconds.

    Each bug was found in all of 5 or 6 measured sessions, so its hit rate is above 0.54 with 95%
    confidence. Ten sessions therefore miss it in fewer than one of 2,000 nightly runs.
    """
    sessions = (
        world().run(
            run_generated_operations(connection_with_bug(bug_name), "redis 7.0", seed + n, 3000)
        )
        for n in range(10)
    )
    assert any(model_mismatches(ops, "redis 7.0") for ops in sessions)


@pytest.fixture(scope="module")
def honest() -> list[Op]:
    """The completed operations of 2,500 generated requests to an engine without bugs."""
    return world().run(run_generated_operations(FixedLatencyConnection(), "redis 7.0", 2, 2500))


@pytest.mark.slow
def test_engine_without_bugs_matches_the_model(honest: list[Op]) -> None:
    assert not model_mismatches(honest, "redis 7.0")


@pytest.mark.slow
def test_a_transaction_writes_only_if_watch_guards_all_keys_of_its_operation(
    honest: list[Op],
) -> None:
    """The operation sends one command and then a transaction that is guarded by WATCH.

    If the command changed an unwatched key, another client could see that change before EXEC. A
    correct server would then not be linearizable against the model, which executes the first
    command and the transaction in one step.
    """
    watched = [op.value[1][0] for op in honest if op.f == "watched"]
    several = [
        command_arguments
        for command_arguments in watched
        if len(set(CommandModel().keys_of(command_arguments))) > 1
    ]
    assert several
    assert all(inside == ["TYPE", key] for _, key, _, inside in several)


@pytest.mark.slow
def test_generator_favours_commands_that_have_had_few_effects(honest: list[Op]) -> None:
    """Without this bias, XACK and others never changed or found data in 2,500 operations.

    That is a sixth of the operations of a run.
    """
    found = count_command_effects(sequential_history(honest), CommandModel())
    assert len(found) > 150
    assert min(found.values()) > 1
    assert sum(times < 5 for times in found.values()) < 10


@pytest.mark.slow
def test_key_groups_end_with_removals_that_empty_a_stream(honest: list[Op]) -> None:
    model = CommandModel()
    states: dict[int, Any] = {}
    streams = set()
    for op in honest:
        group, seen = op.value
        states[group] = model.followed(states.get(group, model.init()), op.f, freeze(seen))
        if seen[0][0] in ("XDEL", "XTRIM") and isinstance(seen[1], int) and seen[1]:
            streams.add((group, seen[0][1]))
    contents = [model.contents(states[group], key, 0) for group, key in streams]
    assert sum(each is not None and each.length == 0 for each in contents) >= len(states) // 2


@pytest.mark.slow
def test_an_error_is_followed_by_a_read_of_the_key(honest: list[Op]) -> None:
    model, refused = CommandModel(), 0
    for op, after in pairwise(honest):
        command_arguments, seen = op.value[1][:2]
        if op.f in ("read", "write") and error_in(seen):
            refused += 1
            next_read = after.value[1][0]
            assert after.value[0] == op.value[0]
            assert next_read[0] in {"TYPE", *(name for name, *_ in READ_COMMANDS.values())}
            assert next_read[1] in (model.keys_of(command_arguments) or [next_read[1]])
    assert refused > 100


@pytest.mark.slow
def test_generator_prefers_invalid_calls_with_rare_errors(honest: list[Op]) -> None:
    """The preference yields 137 distinct (command, error) pairs, compared with 93 without it."""
    model = CommandModel()
    errors = {
        (model.name_of(command_arguments), error_in(seen))
        for command_arguments, seen, *_ in (op.value[1] for op in honest)
        if error_in(seen)
    }
    assert len(errors) > 115


@pytest.mark.parametrize(("server", "valid"), [("memorydb_py 0.1.0", False), ("Redis 7.0", True)])
def test_unrecognized_reply_is_a_violation_only_if_the_server_shares_the_models_engine(
    server: str, valid: bool
) -> None:
    """Other servers may support more than the model does, so their unknown replies are skipped.

    Regression test: such replies were also skipped for the reference MemoryDB.
    """
    replies: list[tuple[list[str], Any]] = [
        (["RPUSH", "k", "a"], 1),
        (["LLEN", "k"], "one"),
        (["LRANGE", "k", "0", "-1"], ["a"]),
    ]
    ops = [
        Op(0, 0, "ok", 0, "write", [0, [command_arguments, reply]])
        for command_arguments, reply in replies
    ]
    claim = LinearizableCommands(CommandModel.of(server))
    assert claim.check(sequential_history(ops)).valid is valid
    assert bool(claim.unexplained) is valid


def sequential_history(ops: Sequence[Op]) -> Recorded:
    """Return a history in which the operations run one after the other."""
    history = History()
    for i, op in enumerate(ops):
        command_arguments = op.value[1][0]
        invocation = replace(
            op, index=2 * i, type="invoke", value=[op.value[0], [command_arguments, None]]
        )
        history += [invocation, replace(op, index=2 * i + 1)]
    return Recorded(history)


def test_failed_follow_up_read_does_not_trigger_another_follow_up_read() -> None:
    """Regression test: a client read a list as a sorted set, and retried on every error.

    It repeated that read forever.
    """
    workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0"))
    command_names = []

    async def fail_every_command() -> None:
        await workload.prepare(InProcessConnection())  # type: ignore[arg-type]
        generator: Generator = workload.generator()
        for i in range(200):
            context = Context(i, 0, 0, random.Random(i), 1, 1, 1)
            step = generator.next(context)
            assert step is not None
            op = step[0]
            assert isinstance(op, Op)
            group, (command_arguments, *_) = op.value
            command_names.append(command_arguments[0])
            error = [command_arguments, [["error", "WRONGTYPE"]]]
            done = op.completed(
                "ok", value=[group, error if op.f != "watched" else [command_arguments, [1, None]]]
            )
            generator = step[1].update(context, done)

    asyncio.run(fail_every_command())
    assert command_names.count("TYPE") < 120


@pytest.mark.parametrize(
    ("refusal", "role"),
    [
        ("wrong number of arguments for 'hkeys' command", None),
        ("WRONGTYPE Operation against a key", "replica"),
    ],
)
def test_arity_error_is_not_attributed_to_a_role(refusal: str, role: str | None) -> None:
    """Any node may reject a wrong number of arguments.

    Regression test: a replica that did so was wrongly reported for replying in place of the
    primary.
    """

    class Replica:
        fenced = False

        async def calls(self, *commands: Any) -> list[Any]:
            return [rx.ResponseError(refusal), ["slave", "n1", 1, "connected", 7]]

    workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=1))
    op = Op(0, 0, "invoke", 0, "read", [0, [["HKEYS", "k", "x"], None]])
    assert asyncio.run(workload.apply(Replica(), op)).role == role  # type: ignore[arg-type]


def test_all_key_contents_are_read_after_a_failover() -> None:
    """Data that a failover has lost is detected only if a client reads it."""
    workload = CommandsWorkload(WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0"))
    expected: list[Any] = []
    seen = []

    async def commands() -> None:
        connection: Any = InProcessConnection()
        await workload.prepare(connection)
        generator: Generator = workload.generator()
        for i in range(350):
            context = Context(i, 0, 0, random.Random(i), 1, 1, 1)
            step = generator.next(context)
            assert step is not None
            assert isinstance(step[0], Op)
            done = await workload.apply(connection, step[0])
            if i > 200:
                seen.append(done.value[1][0])
            generator = step[1].update(context, replace(done, node="n1" if i < 200 else "n2"))
            if i == 200:
                expected.extend(generator.parts[0].inner.views)  # type: ignore[attr-defined]

    asyncio.run(commands())
    assert (
        len(
            {
                command_arguments[1]
                for command_arguments in expected
                if command_arguments[0] == "PTTL"
            }
        )
        > 10
    )
    assert {"HGETALL", "ZRANGE"} <= {command_arguments[0] for command_arguments in expected}
    assert all(command_arguments in seen for command_arguments in expected)
