"""Tests the target `postgres` and its client against a real PostgreSQL."""

import asyncio
import contextlib
import json
import sys
from collections import Counter
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest

import harness
from harness.environments.local import LocalEnvironment
from harness.history.server_logs.crash_reports import find_crashes
from targets.postgres.client import USER, Session, TransactionClient
from targets.postgres.target import CLAIMS, Postgres
from tests.conftest import skip_unless_available
from tests.environments import whole_plan
from tests.environments.plans import PRIMARY, partition_arguments, plan_options
from tests.support.exploration import soak
from tests.support.runs.warm import run_warm

SAMPLE = {("list-append", "repeatable-read")}
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
WITHOUT_PSYCOPG = (
    "import sys; sys.modules['psycopg'] = None; import harness.__main__ as m; m.main()"
)


@pytest.fixture
def installed():
    for _, present, advice in Postgres.installed():
        skip_unless_available(present, advice)


def python(*argv):
    return run_warm([sys.executable, *argv])


def run(folder, plan, limit_s, options):
    """Run a fault plan, and return the results."""
    done = python(
        whole_plan.__file__,
        "run",
        "--target",
        "postgres",
        "--results",
        folder,
        "--timeout",
        "2",
        *plan_options(folder, plan, limit_s),
        "--overtime",
        "120",
        *options.split(),
    )
    assert done.returncode in (0, 1), done.stdout + done.stderr
    return json.loads((folder / "latest" / "results.json").read_text())


def failover(at_s):
    """Return a plan that promotes the standby while it is partitioned from the primary."""
    partition = partition_arguments("primary", "primary", ["replica 1"])
    times = {"at_s": at_s, "until_s": at_s + 1.5}
    return [
        {**times, "fault": "partition-primary", "arguments": partition},
        {**times, "at_s": at_s + 1.2, "fault": "failover", "arguments": {"to": "replica 1"}},
    ]


@pytest.mark.parametrize(
    ("name", "value"), [("isolation", "snapshot"), ("replication", "on"), ("Listen-Addresses", "*")]
)
def test_a_bad_option_is_refused(tmp_path, name, value):
    env = LocalEnvironment(harness.EnvironmentOptions(nodes=1, run_dir=tmp_path))
    with pytest.raises(harness.UsageError, match=f"--option {name}"):
        Postgres(env, harness.TargetOptions(options={name: value}))


@pytest.mark.real
def test_a_run_says_how_to_install_what_is_missing(tmp_path):
    assert "postgres" in python("-c", WITHOUT_PSYCOPG, "list", "targets").stdout
    options = "--target", "postgres", "--workload", "bank", "--binary", tmp_path
    done = python("-c", WITHOUT_PSYCOPG, "run", *options, "--results", tmp_path)
    assert done.returncode == 254
    assert "apt install postgresql" in " ".join(done.stderr.split())
    assert "[postgres]" in done.stderr


@pytest.mark.real
@pytest.mark.parametrize(
    ("workload", "isolation"),
    [case if case in SAMPLE else soak(*case) for case in product(Postgres.clients, CLAIMS)],
)
def test_each_level_holds_and_the_next_does_not(installed, tmp_path, workload, isolation):
    # Without a rate limit, transactions overlap on a machine of any speed.
    options = f"--nodes 1 --workload {workload} --option isolation={isolation} --rate 0"
    results = run(tmp_path, [], 1, f"{options} --require-ok 1000")
    assert results["headline"].startswith(f"No violations of {CLAIMS[isolation]} ")
    if workload == "bank":
        assert results["claims"]["transfers"]["valid"] is (isolation != "read-committed")
    elif isolation != "serializable":
        assert results["claims"]["isolation"]["evidence"]["broken"]
        expected = "not serializable (G2" if isolation == "repeatable-read" else "not snapshot"
        assert expected in results["claims"]["isolation"]["why"]


@pytest.mark.real
def test_promoting_an_asynchronous_standby_loses_commits(installed, tmp_path):
    options = "--workload rw-register --option replication=async --max-recovery 2s"
    results = run(tmp_path, failover(0.5), 2.5, options)
    assert results["claims"]["durable"]["valid"] is False
    assert python("-c", WITHOUT_PSYCOPG, "check", tmp_path / "latest").returncode == 1


@pytest.mark.real
@pytest.mark.parametrize("nodes", [2, soak(3)])
def test_promoting_a_synchronous_standby_loses_nothing(installed, tmp_path, nodes):
    plan = [*failover(2.5), *failover(5)]
    results = run(tmp_path, plan, 7.5, f"--workload list-append --nodes {nodes}")
    assert results["valid"] is True, results["why"]
    assert results["tested"]["faults"]["failover"]["effective"] == 2


@pytest.mark.real
def test_commits_survive_process_faults_and_a_pause_stops_all_backends(installed, tmp_path):
    plan = [
        {"at_s": at_s, "until_s": at_s + 0.8, "fault": fault, "arguments": PRIMARY}
        for at_s, fault in ((1, "pause"), (2.5, "power"), (4, "kill"))
    ]
    results = run(tmp_path, plan, 5, "--workload bank --nodes 1 --option isolation=repeatable-read")
    assert results["valid"] is True, results["why"]
    recorded = harness.Recorded(harness.read_history(next(tmp_path.glob("latest/history.*")))[0])
    paused, resumed = next(iter(recorded.events.faults()))
    during = [p for p in recorded.pairs if paused.ended < p.invoke.time < resumed.time]
    assert not [p for p in during if p.type == "ok" and p.done.time < resumed.time]


@pytest.mark.real
def test_the_client_and_the_servers(installed, tmp_path):
    """Run several scripted scenarios on one cluster, which is slow to start."""
    env = LocalEnvironment(harness.EnvironmentOptions(nodes=2, run_dir=tmp_path))
    database = Postgres(env, harness.TargetOptions())

    async def main():
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(env.close)
            await env.open()
            await database.start()

            async def connect(
                kind=TransactionClient, credentials=database.options.credentials, **options
            ):
                settings = harness.ClientOptions(
                    node="n1", credentials=credentials, options=options
                )
                session = kind(env.control_address("n1"), settings)
                await session.open()
                stack.push_async_callback(session.close)
                return session

            with pytest.raises(Exception, match=f'authentication failed for user "{USER}"'):
                await connect(credentials=harness.Credentials(password="wrong"))
            await check_isolation_levels(connect)
            await check_write_probe(database, await connect(Session))
            await env.kill("n2")
            await check_commits_without_the_standby(connect)
            await check_shared_memory(env)

    env.run(main())


def transaction(group, *steps):
    return harness.Op(0, 0, "invoke", 0, "txn", [group, list(steps)])


async def until(session, sql):
    async with asyncio.timeout(60):
        while not await session.query(sql):
            await asyncio.sleep(0.01)


async def check_isolation_levels(connect):
    """Two transactions both read before either writes: a lost update, then write skew."""
    barrier, commits = asyncio.Barrier(2), {}

    class Overlapping(TransactionClient):
        async def query(self, sql, *arguments):
            if sql.startswith("INSERT"):
                await barrier.wait()
            return await super().query(sql, *arguments)

    for number, level in enumerate(CLAIMS):
        a, b = [await connect(Overlapping, isolation=level) for _ in range(2)]
        for each in (a, b):
            await each.query("SET lock_timeout = 0")
        for k in (0, 1):
            done = await asyncio.gather(
                a.invoke(transaction(2 * number + k, ["r", 0, None], ["w", k, 1])),
                b.invoke(transaction(2 * number + k, ["r", k, None], ["w", 0, 2])),
            )
            commits.setdefault(level, []).append(all(op.type == "ok" for op in done))
    assert commits == {
        "read-committed": [True, True],
        "repeatable-read": [False, True],
        "serializable": [False, False],
    }


async def check_commits_without_the_standby(connect):
    admin, client = await connect(Session), await connect()
    commit = asyncio.create_task(client.invoke(transaction(100, ["w", 0, 1])))
    await until(admin, f"SELECT pg_cancel_backend(pid) {WAITING}")
    done = await commit
    assert done.type == "info"
    assert "synchronous replication" in done.error

    commit = asyncio.create_task(client.invoke(transaction(101, ["w", 0, 1])))
    await until(admin, f"SELECT count(*) {WAITING}")
    commit.cancel()  # as a timeout does
    with pytest.raises(asyncio.CancelledError):
        await commit
    await client.close()
    assert not client.is_definite(OSError())
    assert await admin.query(f"SELECT count(*) {WAITING}") == 1
    assert await admin.query("SELECT v FROM items WHERE grp = 101") is None


async def check_write_probe(database, admin):
    probes = database.probes(SimpleNamespace(env=database.env, target=database))
    await admin.query("ALTER TABLE items ADD CONSTRAINT read_only CHECK (false) NOT VALID")
    with pytest.raises(harness.EnvironmentFailed, match="accepts no write"):
        await probes.await_writes(0, Counter())
    await admin.query("ALTER TABLE items DROP CONSTRAINT read_only")
    await probes.await_writes(0, Counter())


async def check_shared_memory(env):
    def segments():
        return [line.split()[1] for line in read("/proc/sysvipc/shm").splitlines()]

    def read(path):
        return Path(path).read_text()

    segment = read(f"{env.data_dir('n1')}/pg/postmaster.pid").splitlines()[6].split()[1]
    assert segment in segments()
    await env.kill("n1")
    assert segment not in segments()


@pytest.mark.parametrize("child", ["server process", "client backend", "io worker"])
@pytest.mark.parametrize(("number", "causes"), [(11, ["SIGSEGV"]), (9, [])])
def test_a_fatal_signal_of_any_child_is_a_crash(child, number, causes):
    log = [f"[7] LOG:  {child} (PID 8) was terminated by signal {number}: text"]
    found = find_crashes("n1", log, code=1, exited=True, patterns=Postgres.features.crash_patterns)
    assert [crash.cause for crash in found] == causes


@pytest.mark.real
@pytest.mark.usefixtures("installed")
def test_the_variables_of_the_shell_are_ignored(tmp_path, monkeypatch):
    for name in "PGSERVICE", "PGTZ", "PGDATESTYLE":
        monkeypatch.setenv(name, "nonexistent")
    options = "--target postgres --workload list-append --nemesis none --time-limit 1 --rate 100"
    options += " --overtime 30"
    done = python("-m", "harness", "run", *options.split(), "--timeout", 2, "--results", tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
