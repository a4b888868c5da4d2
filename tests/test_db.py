"""The `Database` interface: a store that does not speak RESP, and the defaults of the class."""

import ast
import asyncio
import re
import subprocess
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import harness
from harness.db import ChangesMembers, Failover, MovesSlots, features_of
from harness.environments.simulated import SimulatedEnvironment
from harness.errors import EnvironmentFailed
from harness.history.record import PlannedFault
from harness.host import Host
from harness.registry import load
from tests.support.fault_plans import plan_file

ROOT = Path(__file__).parents[1]
EXAMPLE = ROOT / "tests" / "extensions" / "paxos.py"
# A script that runs each argument as a harness command line, with all Redis imports blocked.
WITHOUT_REDIS = """
import shlex, sys
sys.modules.update(dict.fromkeys(["redis", "hiredis", "harness.redis"]))
from harness.cli import run_command
for line in sys.argv[1:]:
    assert run_command(shlex.split(line)) in (0, 1, 2), "no verdict"
"""


def run_without_redis(folder: Path, **runs: str) -> dict[str, harness.Run]:
    """Run the Paxos example once per keyword (name=flags), and return the runs by name."""
    lines = [
        f"run --target paxos:Paxos --seed 1 --results '{folder / name}' {flags}"
        for name, flags in runs.items()
    ]
    done = subprocess.run(
        [sys.executable, "-c", WITHOUT_REDIS, *lines],
        cwd=EXAMPLE.parent,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return {name: harness.Run(folder / name / "latest") for name in runs}


@pytest.fixture(scope="module")
def simulated(tmp_path_factory: pytest.TempPathFactory) -> dict[str, harness.Run]:
    flags = "--env simulated --nemesis partition,kill --time-limit 4 --interval 1 --rate 50"
    return run_without_redis(
        tmp_path_factory.mktemp("paxos"),
        register=f"{flags} --workload register",
        append=f"{flags} --workload list-append",
        buggy=f"{flags} --workload register --option quorum=1",
    )


def assert_valid_under_faults(run: harness.Run) -> None:
    results = run.read_results()
    assert results.valid is True, results.why
    assert results.tested is not None
    effective = {kind for kind, faults in results.tested.faults.items() if faults.effective}
    assert effective == {"partition", "kill"}
    assert results.tested.nodes.answered == ["n1", "n2", "n3"]
    assert results.claims["copies"].valid is True
    assert results.claims["demoted"].why.startswith("this check does not apply: it needs the role")
    assert results.claims["recovers"].why.startswith("every node was ready")
    assert "writes succeeded afterwards" in (run.path / "report.html").read_text()


@pytest.mark.system
@pytest.mark.parametrize("workload", ["register", "append"])
def test_a_store_without_resp_is_valid(simulated: dict[str, harness.Run], workload: str) -> None:
    assert_valid_under_faults(simulated[workload])


@pytest.mark.system
def test_split_brain_is_found_in_a_store_without_resp(simulated: dict[str, harness.Run]) -> None:
    results = simulated["buggy"].read_results()
    assert results.valid is False
    assert {violation.claim for violation in results.violations} == {"linearizable"}


@pytest.mark.system
def test_the_other_commands_work_without_redis(simulated: dict[str, harness.Run]) -> None:
    run = simulated["register"].path
    lines = ["--help", "run --help", "list", f"check '{run}'", f"report '{run}'", "demo"]
    done = subprocess.run(  # in a folder from which the database's class cannot be imported
        [sys.executable, "-c", WITHOUT_REDIS, *lines],
        cwd=run,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    # The script stops at the first failure, which must be `demo`, a command of the Redis plug-in.
    assert "harness: cannot load the command 'demo'" in done.stderr, done.stderr
    assert "list-append" in done.stdout
    assert_valid_under_faults(simulated["register"])


@pytest.mark.real
def test_store_without_resp_is_valid_on_real_processes(tmp_path: Path) -> None:
    grudge = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
    plan = plan_file(
        tmp_path,
        PlannedFault(
            at_s=0.5, fault="partition", until_s=1.5, arguments={"kind": "one", "grudge": grudge}
        ),
        PlannedFault(at_s=2.0, fault="kill", until_s=2.5, arguments={"victim": "n2"}),
    )
    flags = f"--env local --workload list-append --plan '{plan}' --time-limit 4 --rate 100"
    assert_valid_under_faults(run_without_redis(tmp_path, real=f"{flags} --timeout 2")["real"])


def test_example_store_is_short_and_uses_only_documented_names() -> None:
    source = EXAMPLE.read_text()
    assert len(source.splitlines()) < 100
    assert not re.search(r"from (harness|targets)|import (harness\.|targets)", source)
    assert set(re.findall(r"\bharness\.(\w+)", source)) <= set(harness.__all__)
    used = set(re.findall(r"\b(?:self\.env|self\.options|op)\.(\w+)", source))
    for kind in ast.parse(source).body:
        members = kind.body if isinstance(kind, ast.ClassDef) else []
        used |= {m.name for m in members if isinstance(m, ast.FunctionDef | ast.AsyncFunctionDef)}
    pages = "".join(
        (ROOT / "docs/reference" / page).read_text() for page in ("library.md", "workloads.md")
    )
    inline_code = " ".join(re.findall(r"`([^`\n]+)`", pages))
    assert used <= set(re.findall(r"\w+", inline_code))


# --- Default behaviour of the `Database` base class


class Listening(harness.Database):
    """Nodes that accept connections after a second."""

    def process(self, node: str) -> harness.ProcessSpec:
        async def main(host: Host) -> None:
            await asyncio.sleep(1)
            await host.serve(asyncio.Protocol)
            await asyncio.Event().wait()

        return harness.ProcessSpec(name=node, node=node, main=main)


class ElectingDatabase(Listening):
    """A database whose leaders are set by the test.

    Attributes:
        elected: The value that `leaders` returns, or the exception that it raises. None makes
            `leaders` hang.
    """

    elected: Any = ["n2"]

    async def leaders(self) -> Sequence[str]:
        if isinstance(self.elected, Exception):
            raise self.elected
        return self.elected if self.elected is not None else await asyncio.Future()


def simulate(kind: type, folder: Path, steps: Callable[[Any], Awaitable[None]]) -> None:
    """Create a simulated database of class `kind`, and run the coroutine `steps` on it."""
    env = SimulatedEnvironment(harness.EnvironmentOptions(nodes=3, run_dir=folder))
    database = kind(env, harness.TargetOptions())
    assert database.topology().primaries == []

    async def main() -> None:
        await env.open()
        try:
            await steps(database)
        finally:
            await database.close()
            await env.close()

    env.run(main())


@pytest.mark.system
def test_starting_waits_until_nodes_accept_connections(tmp_path: Path) -> None:
    async def steps(database: Listening) -> None:
        await database.start()
        assert database.env.now() >= 10**9
        assert database.leaderless
        assert database.topology().primaries == []

    simulate(Listening, tmp_path, steps)


@pytest.mark.system
@pytest.mark.parametrize(
    ("elected", "primary", "stale_primary"),
    [
        (["n3"], "n3", None),
        (["n3", "n2"], "n3", "n2"),
        (["n3", "n3", "n3"], "n3", None),
        (["n3", "n3", "n2"], "n3", "n2"),
        ([], None, None),
        (None, None, None),
        (ConnectionRefusedError(), None, None),
        (RuntimeError("an error type of the driver"), None, None),
    ],
)
def test_the_topology_follows_the_leaders(
    elected: Any, primary: str | None, stale_primary: str | None, tmp_path: Path
) -> None:
    async def steps(database: ElectingDatabase) -> None:
        await database.start()
        assert not database.leaderless
        assert database.topology().primaries == ["n2"]
        database.elected = elected
        for _ in range(2):
            await asyncio.sleep(3)
            (shard,) = database.topology().shards
        assert (shard.primary, shard.rival) == (primary, stale_primary)

    simulate(ElectingDatabase, tmp_path, steps)


@pytest.mark.system
@pytest.mark.parametrize(
    ("elected", "message"),
    [
        ([], "no node is the leader after 20 s"),
        (["127.0.0.1:7000"], r"leaders\(\) must return node names"),
        ("n1", r"leaders\(\) must return node names"),
        (KeyError("term"), "KeyError.*term"),
    ],
)
def test_starting_fails_without_a_leader(elected: Any, message: str, tmp_path: Path) -> None:
    async def steps(database: ElectingDatabase) -> None:
        database.elected = elected
        with pytest.raises(EnvironmentFailed, match=message):
            await database.start()

    simulate(ElectingDatabase, tmp_path, steps)


@pytest.mark.system
def test_settling_reports_a_node_that_has_exited(tmp_path: Path) -> None:
    async def steps(database: Any) -> None:
        await database.start()
        await database.env.kill("n3")
        with pytest.raises(EnvironmentFailed, match="n3 exited"):
            await database.settle(5)
        await database.restart("n3")
        await database.settle(5)

    simulate(Listening, tmp_path, steps)


@pytest.mark.system
def test_a_failed_start_quotes_the_error_and_the_log(tmp_path: Path) -> None:
    class Stuck(Listening):
        async def ready(self, node: str) -> bool:
            raise EnvironmentFailed("still loading")

    async def log_tail(node: str, lines: int) -> str:
        return f"{node} waits for a lock"

    async def steps(database: Any) -> None:
        database.env.log_tail = log_tail
        with pytest.raises(EnvironmentFailed, match=r"\(still loading\).*: n1 waits for a lock"):
            await database.start()

    simulate(Stuck, tmp_path, steps)


@pytest.mark.system
def test_an_exit_is_explained_by_the_crash_line(tmp_path: Path) -> None:
    async def logs() -> dict[str, str]:
        return {"n1": "BROKEN log index\n" + "a stack frame\n" * 20}

    async def steps(database: Any) -> None:
        await database.start()
        await database.env.kill("n1")
        database.features, database.env.logs = harness.Features(crash_patterns="^BROKEN"), logs
        with pytest.raises(EnvironmentFailed, match=r"n1 exited with code -9: BROKEN log index$"):
            await database.settle(1)

    simulate(Listening, tmp_path, steps)


@pytest.mark.system
def test_every_node_that_claims_leadership_has_the_primary_role(tmp_path: Path) -> None:
    async def steps(database: Any) -> None:
        database.elected = ["n3", "n1"]
        await database.start()
        probes = database.probes(SimpleNamespace(target=database, env=database.env))
        assert [each.role for each in await probes.roles()] == ["primary", None, "primary"]

    simulate(ElectingDatabase, tmp_path, steps)


def test_implemented_probe_is_not_listed_as_unchecked(tmp_path: Path) -> None:
    class ReplicaComparisonProbes(harness.Probes):
        async def compare_replicas(self) -> None: ...

    sharded = SimpleNamespace(topology=lambda: SimpleNamespace(shards=["s1", "s2"]))
    run: Any = SimpleNamespace(env=None, target=sharded)
    assert ReplicaComparisonProbes(run).unchecked() == [
        "await_writes",
        "check_routes",
        "watch_clocks",
    ]
    env = SimulatedEnvironment(harness.EnvironmentOptions(nodes=3, run_dir=tmp_path))
    redis = load("harness.targets", "redis-model")(env, harness.TargetOptions())
    assert redis.probes(SimpleNamespace(env=env)).unchecked() == []


@pytest.mark.parametrize(
    ("target", "groups"),
    [
        ("redis-model", {Failover}),
        ("cluster", {Failover, MovesSlots, ChangesMembers}),
        (f"{__name__}:Listening", set()),
    ],
)
def test_database_supports_an_operation_if_it_defines_its_methods(target: str, groups: set) -> None:
    kind = load("harness.targets", target)
    assert {g for g in (Failover, MovesSlots, ChangesMembers) if issubclass(kind, g)} == groups


def test_features_of_a_class_are_read_without_evaluating_properties() -> None:
    class Dynamic(harness.Database):
        @property
        def features(self) -> harness.Features:
            return harness.Features(usual_nodes=len(self.env.nodes))

    assert features_of(Dynamic) == harness.Features()
    cluster = features_of(load("harness.targets", "cluster"))
    assert (cluster.usual_nodes, cluster.failover_ms) == (6, 0)


def test_a_single_log_pattern_is_not_split_into_characters() -> None:
    features = harness.Features(alarms="panic:", damage="bad checksum")
    assert (*features.alarms, *features.damage) == ("panic:", "bad checksum")
    assert not harness.Features(alarms="").alarms
