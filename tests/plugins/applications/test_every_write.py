"""Tests that a lost write is reported, for every write command of the server.

One real failover loses one acknowledged execution of every write command that the server lists, and
the application never reads the keys again. Pass `-s` to see the counts.
"""

import asyncio
import contextlib
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, get_args

import pytest
import redis

from harness import pipeline
from harness.checkers.verdict import UNKNOWN
from harness.environments.ports import LOOPBACK
from harness.history.files import read_history
from harness.history.record import Plan
from harness.history.recorded import Recorded
from harness.plugins.applications.background.controller import FaultController
from harness.plugins.applications.running.phase import environment_of
from harness.plugins.applications.running.phases import recording_phases
from harness.plugins.applications.running.traffic import recorded
from harness.results import Run
from harness.running.context import RunContext
from harness.running.resolution.resolving import workload_of
from harness.spec import Spec
from tests.conftest import require_server_binary
from tests.plugins.applications.write_examples import (
    DATABASES,
    EXAMPLES,
    RESTORED_LIBRARY,
    WITHOUT_EXAMPLE,
)
from tests.support.external_servers import Servers

pytestmark = pytest.mark.real

Outcome = Literal["lost", "not checkable", "passed"]
OUTCOMES = get_args(Outcome)
MAX_NOT_CHECKABLE_FRACTION = 0.05
# FLUSHALL overwrites the other lost writes, and all function libraries count as one key, so these
# commands need failovers of their own.
SEPARATE_FAILOVER_GROUPS = (
    ("FLUSHALL", "FUNCTION|FLUSH"),
    ("FUNCTION|DELETE",),
    ("FUNCTION|RESTORE",),
)


class RawClient:
    """A connection that returns replies as they are, and never retries."""

    def __init__(self, port: int) -> None:
        self._connection = redis.Connection(LOOPBACK, port, socket_timeout=120, protocol=2)

    def __call__(self, *command: Any) -> Any:
        self._connection.send_command(*command)
        return self._connection.read_response()

    def close(self) -> None:
        self._connection.disconnect()


class WriteExamples:
    """The example write commands that one server binary supports.

    Attributes:
        names: The names of the server's write commands.
    """

    def __init__(self, binary: Path, port: int) -> None:
        """Query a running server of this binary on `port`. It is also the target of MIGRATE."""
        self.binary = binary
        with contextlib.closing(RawClient(port)) as client:
            commands = client("COMMAND")
            client("SET", "dumped", "x")
            client("FUNCTION", "LOAD", *shlex.split(RESTORED_LIBRARY))
            self._values = {
                "DUMPED": client("DUMP", "dumped"),
                "LIBRARIES": client("FUNCTION", "DUMP"),
                "PORT": port,
            }
        commands += [subcommand for command in commands for subcommand in command[9]]
        writes = {command[0].decode().upper() for command in commands if b"write" in command[2]}
        self.names = sorted((writes | {"EVAL", "EVALSHA", "FCALL"}) - WITHOUT_EXAMPLE.keys())

    def send(self, client: RawClient, names: Sequence[str], part: slice) -> None:
        """For each write command in `names`, send the slice `part` of its example's commands."""
        for name in names:
            values = {**self._values, "K": key_of(name), "S": f"{key_of(name)}:second"}
            client("SELECT", DATABASES.get(name, 0))
            for command in EXAMPLES[name].split(";")[part]:
                client(*(values.get(argument, argument) for argument in shlex.split(command)))


def key_of(name: str) -> str:
    return "(functions)" if name.startswith("FUNCTION") else f"<{name}>"


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WriteExamples]:
    binary = require_server_binary("redis-7.0")
    with contextlib.closing(Servers(tmp_path_factory.mktemp("auxiliary"), binary)) as servers:
        servers.start(port := servers.ports.take())
        yield WriteExamples(binary, port)


def run_examples_with_failover(
    examples: WriteExamples, names: Sequence[str], folder: Path, *, lossy: bool = True
) -> Recorded:
    """Run the named examples and then a failover, and return the history.

    If `lossy` is true, the replica is partitioned first, so the last command of each example is
    lost.
    """

    def replicate(client: RawClient) -> None:
        # WAIT covers only writes that are replicated, so end with a write that always is.
        client("SET", "replicated", 1)
        assert client("WAIT", 1, 100_000) == 1

    async def application(run: RunContext) -> None:
        env = environment_of(run)
        async with recorded(run, env):
            database = FaultController(run)
            with contextlib.closing(RawClient(env.public_address("n1")[1])) as client:
                await asyncio.to_thread(examples.send, client, names, slice(-1))
                await asyncio.to_thread(replicate, client)
                if lossy:
                    await database.inject("partition n2", {}, None)
                await asyncio.to_thread(examples.send, client, names, slice(-1, None))
                if not lossy:
                    await asyncio.to_thread(replicate, client)
            await database.inject("failover", {}, None)
            await database.heal()
            database.save_fault_plan()

    spec = Spec(target="redis", binary=str(examples.binary), nodes=2, workload="application")
    phases = recording_phases(application)
    pipeline.execute(spec, run := Run(folder), plan=Plan(), phases=phases)
    return Recorded(read_history(run.history)[0], run.read_record())


def reported_outcomes(recorded: Recorded, names: Sequence[str]) -> dict[str, Outcome]:
    """Check a history; return for each write command whether its example was reported as lost.

    Each outcome is "lost", "not checkable" or "passed".
    """
    assert recorded.record is not None
    checks = workload_of(recorded.record).claims()
    losses, coverage = (checks[name].check(recorded) for name in ("kept-writes", "judged-keys"))
    lost = losses.evidence.get("lost_commands", [])
    unchecked = [each for each in coverage.evidence["unchecked"] if each["at_risk"]]
    assert losses.valid is False or not lost
    assert coverage.valid == UNKNOWN or not unchecked

    def mentions_example(entries: Sequence[Any], name: str) -> bool:
        command = "EVALSHA" if name == "EVAL" else name.partition("|")[0]
        return any(each["command"] == command and key_of(name) in each["keys"] for each in entries)

    return {
        name: "lost"
        if mentions_example(lost, name)
        else "not checkable"
        if mentions_example(unchecked, name)
        else "passed"
        for name in names
    }


class SingleExampleHistory(Recorded):
    """The part of a history that concerns the example of one write command.

    In the whole history, one key proves that the failover lost writes, and the checker infers the
    rest. Here the example's own final read must show the loss.
    """

    def __init__(self, whole: Recorded, name: str) -> None:
        super().__init__(whole.history, whole.record)
        self.events = whole.events
        self.pairs = [pair for pair in whole.pairs if key_of(name) in str(pair.invoke.value[0])]


def lose_writes_and_check(
    examples: WriteExamples, names: Sequence[str], folder: Path
) -> dict[str, Outcome]:
    """Lose the writes of the named examples in one failover, and return how each is reported.

    Each example is checked both within the whole history and alone. The worse outcome counts.
    """
    recorded = run_examples_with_failover(examples, names, folder)
    together = reported_outcomes(recorded, names)
    alone = {
        name: reported_outcomes(SingleExampleHistory(recorded, name), [name])[name]
        for name in names
    }
    return {name: max(together[name], alone[name], key=OUTCOMES.index) for name in names}


def assert_reported(outcomes: Mapping[str, Outcome]) -> None:
    by_outcome = {each: [name for name in outcomes if outcomes[name] == each] for each in OUTCOMES}
    lost, not_checkable, passed = by_outcome.values()
    print(f"{len(lost)} lost, not checkable: {not_checkable}, passed: {passed}")
    assert not passed
    assert len(not_checkable) <= MAX_NOT_CHECKABLE_FRACTION * len(outcomes), not_checkable


def main_examples(examples: WriteExamples) -> list[str]:
    """Return the write commands whose examples can share one failover."""
    return [
        name
        for name in examples.names
        if not any(name in each for each in SEPARATE_FAILOVER_GROUPS)
    ]


def test_every_write_command_has_an_example(examples: WriteExamples) -> None:
    assert set(examples.names) <= EXAMPLES.keys()


def test_the_loss_of_any_write_is_reported(examples: WriteExamples, tmp_path: Path) -> None:
    assert_reported(lose_writes_and_check(examples, main_examples(examples), tmp_path / "run"))


@pytest.mark.parametrize("names", SEPARATE_FAILOVER_GROUPS, ids="+".join)
def test_losses_are_also_reported_for_writes_that_need_a_separate_failover(
    examples: WriteExamples, names: Sequence[str], tmp_path: Path
) -> None:
    assert_reported(lose_writes_and_check(examples, names, tmp_path / "run"))


def test_a_lossless_failover_loses_no_write(examples: WriteExamples, tmp_path: Path) -> None:
    recorded = run_examples_with_failover(
        examples, main_examples(examples), tmp_path / "run", lossy=False
    )
    outcomes = reported_outcomes(recorded, main_examples(examples))
    assert "lost" not in outcomes.values()
    assert outcomes["XGROUP|DELCONSUMER"] == "passed"
    # On Redis 7.0, the examples of consumer groups make the replica's counters differ.
    claims = pipeline.judge(Run(tmp_path / "run")).results.claims
    failed = {name: check.why for name, check in claims.items() if check.valid is False}
    assert failed.keys() == {"copies"}, failed
    assert "the known bug entries-read" in failed["copies"]
