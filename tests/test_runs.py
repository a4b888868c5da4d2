"""Short end-to-end runs against real servers of each version."""

import asyncio
import gc
import json
import signal
import subprocess
from pathlib import Path

import pytest

from harness import pipeline
from harness.checkers.datatypes.set import (
    ELEMENT_DUPLICATED,
    ELEMENT_LOST,
    ELEMENT_NEVER_ADDED,
    FAILED_ADD_VISIBLE,
)
from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.ports import PortReservations, accepts_connections
from harness.environments.protocol import EnvironmentOptions
from harness.errors import Unreachable
from harness.history import read_history
from harness.history.events import FaultBegan
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.inputs.credentials import Credentials
from harness.pipeline import execute
from harness.redis.client import RedisConnection
from harness.results import plan_run
from harness.spec import Spec
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.support.exploration import soak
from tests.support.external_servers import certificate
from tests.support.fault_plans import LOSSY_FAILOVER
from tests.support.runs.real import DURABLE, in_environment, run_and_check
from tests.support.scripted_runs import fault

SERVERS = ("redis-7.0", "valkey-9.1", "redis-6.2")
# The server on which `make test-all` runs each workload. The other pairs run nightly.
SAMPLE = {
    "register": "redis-7.0",
    "wait": "valkey-9.1",
    "replica-reads": "valkey-9.1",
    "set": "valkey-9.1",
    "counter": "redis-7.0",
}


@pytest.mark.parametrize(
    ("environment", "workload", "any_server"),
    [
        in_environment("local" if w == "register" else "simulated", w, s, soak=SAMPLE[w] != s)
        for w in SAMPLE
        for s in SERVERS
    ],
    indirect=["any_server"],
)
def test_without_faults_every_workload_is_valid(
    nothing_left: Path, environment: str, any_server: Path, workload: str
) -> None:
    results, folder = run_and_check(
        nothing_left,
        environment=environment,
        workload=workload,
        time_limit_s=2,
        overtime_s=60,
        binary=str(any_server),
    )
    assert results.valid is True, results.why
    assert results.claims["coverage"].evidence["unclassified_errors"] == 0
    assert all(len(line) < 4096 for line in folder.history.read_bytes().splitlines())


@pytest.mark.simulated_servers
def test_wait_with_partition_and_failover_finds_the_anomaly(
    nothing_left: Path, any_server: Path
) -> None:
    # The workload retires a key at 2 s. After a later failover, no write can hide that key's loss.
    plan = Plan(faults=(fault("partition-primary", 0.5, 3), fault("failover", 2.2, 3)))
    results, _ = run_and_check(
        nothing_left,
        workload="wait",
        plan=plan,
        time_limit_s=4,
        environment="simulated",
        binary=str(any_server),
    )
    assert results.valid is False, results.why
    assert results.exit_code == 1
    assert results.claims["coverage"].valid is True, results.claims["coverage"].why
    witness = results.claims["linearizable"].evidence["witnesses"][0]
    reads = [o for o in witness["operations"] if o["f"] == "read"]
    assert len({o["node"] for o in reads}) > 1, "the counterexample must read from both primaries"


@pytest.mark.simulated_servers
def test_lost_writes_of_a_failover_are_counted(nothing_left: Path, redis_server: Path) -> None:
    results, _ = run_and_check(
        nothing_left, environment="simulated", workload="set", plan=LOSSY_FAILOVER, time_limit_s=3
    )
    evidence = results.claims["set"].evidence
    assert results.valid is False
    assert 0 < evidence["lost"] < evidence["acknowledged"]
    assert ELEMENT_LOST in evidence["violations"]
    assert (
        not {ELEMENT_NEVER_ADDED, FAILED_ADD_VISIBLE, ELEMENT_DUPLICATED}
        & evidence["violations"].keys()
    )


@pytest.mark.simulated_servers
def test_stale_replica_reads_are_measured_without_violating_linearizability(
    nothing_left: Path, redis_server: Path
) -> None:
    partition = Plan(faults=LOSSY_FAILOVER.faults[:1])
    results, _ = run_and_check(
        nothing_left,
        environment="simulated",
        workload="replica-reads",
        plan=partition,
        time_limit_s=3,
    )
    assert results.valid is True, results.why
    assert results.claims["linearizable"].valid is True
    assert results.claims["converged"].valid is True
    staleness = results.claims["staleness"]
    assert staleness.judged is False
    assert max(node["ms"]["max"] for node in staleness.evidence.values()) > 500


@pytest.mark.simulated_servers
def test_values_read_and_then_lost_are_reported(nothing_left: Path, redis_server: Path) -> None:
    # n2 keeps following the primary, so it serves values that n3 lacks when it is promoted.
    isolate = {"kind": "one", "grudge": {"n3": ["n1", "n2"], "n1": ["n3"], "n2": ["n3"]}}
    plan = Plan(
        faults=(
            PlannedFault(at_s=0.5, fault="partition", arguments=isolate, until_s=2.5),
            PlannedFault(at_s=1.5, fault="failover", arguments={"to": "n3"}, until_s=2.5),
        )
    )
    results, _ = run_and_check(
        nothing_left, environment="simulated", workload="replica-reads", plan=plan, time_limit_s=4
    )
    gone = results.claims["seen-then-gone"]
    assert gone.evidence["gone"] > 0
    assert gone.evidence["first_seen_on_a_replica"] > 0
    assert results.claims["converged"].valid is True, results.claims["converged"].why


VICTIM = {"victim": "primary"}
CLIENT_PARTITION = {"kind": "client", "grudge": {"c1": ["primary"], "primary": ["c1"]}}


@pytest.mark.real
@pytest.mark.parametrize(
    ("fault", "arguments"),
    [
        soak("kill", VICTIM),
        soak("pause", VICTIM),
        ("restart", VICTIM),
        soak("partition-client", CLIENT_PARTITION),
    ],
)
def test_every_fault_has_an_effect(
    nothing_left: Path, redis_server: Path, fault: str, arguments: dict
) -> None:
    planned = PlannedFault(at_s=1, fault=fault, arguments=arguments, until_s=3)
    results, folder = run_and_check(
        nothing_left,
        workload="register",
        rate=200,
        time_limit_s=4,
        overtime_s=60,
        options=DURABLE,
        plan=Plan(faults=(planned,)),
    )
    coverage = results.claims["coverage"]
    assert coverage.valid is True, coverage.why
    assert coverage.evidence["faults"][fault]["effective"] >= 1
    history, _ = read_history(folder.history)
    (began,) = Recorded(history).events.of(FaultBegan)
    assert began.what.did.get("was_primary") or began.what.did["kind"] == "client"
    errors = {(op.error or "").split(":")[0] for op in history if op.type in ("fail", "info")}
    latencies = results.claims["performance"].evidence["latency_ms"].values()
    slowest_ms = max(quantiles["max"] for quantiles in latencies)
    noticed = {"kill": "connect" in errors, "restart": "connection" in errors}
    assert noticed.get(fault, slowest_ms > 300), (errors, slowest_ms)
    assert history[-1].f == "end"


@pytest.mark.real
def test_all_faults_heal_in_the_end(nothing_left: Path, redis_server: Path) -> None:
    _results, folder = run_and_check(
        nothing_left, workload="set", nemesis="all", rate=50, time_limit_s=18, interval_s=0.8
    )
    history, _ = read_history(folder.history)
    pairs = history.nemesis_pairs()
    settled = [p for p in pairs if p.invoke.f == "settle"]
    assert settled[0].done is not None
    assert settled[0].done.error is None
    started = [p.invoke.f[6:] for p in pairs if p.invoke.f.startswith("start-")]
    stopped = [p.invoke.f[5:] for p in pairs if p.invoke.f.startswith("stop-")]
    skipped = [p.invoke.f[6:] for p in pairs if p.done and "skipped" in (p.done.value or {})]
    assert sorted(started) == sorted(stopped + skipped)
    assert set(started) == set(folder.read_record().faults)
    assert {"partition", "failover", "cut-and-kill"} <= set(started)


@pytest.mark.real
def test_server_options_are_passed_through_and_recorded(
    nothing_left: Path, redis_server: Path
) -> None:
    options = {"min-replicas-to-write": "5"}
    results, folder = run_and_check(
        nothing_left, workload="register", time_limit_s=1, options=options
    )
    assert results.valid == "unknown"
    assert "no write operation succeeded" in results.claims["coverage"].why
    assert json.loads(folder.test.read_text())["target"]["options"] == options
    history, _ = read_history(folder.history)
    refused = [op for op in history if op.f == "write" and op.type != "invoke"]
    assert {op.type for op in refused} == {"fail"}
    assert "NOREPLICAS" in str(refused[0].error)


@pytest.mark.real
def test_tls_connection_closes_immediately_even_if_the_server_hangs(nothing_left: Path) -> None:
    cert, key = certificate(nothing_left)
    port = PortReservations().take()
    command = [
        str(require_server_binary("redis-7.0")),
        "--port",
        "0",
        "--save",
        "",
        "--tls-port",
        str(port),
        "--tls-cert-file",
        str(cert),
        "--tls-key-file",
        str(key),
        "--tls-auth-clients",
        "no",
    ]

    async def main() -> None:
        connection = RedisConnection(
            ("127.0.0.1", port), Credentials(tls=True, tls_ca=str(cert)), timeout_s=5.0
        )
        await connection.open()
        process.send_signal(signal.SIGSTOP)
        await connection.close()

    with subprocess.Popen(command, cwd=nothing_left, stdout=subprocess.DEVNULL) as process:
        try:
            while not asyncio.run(accepts_connections(port)):
                assert process.poll() is None
            asyncio.run(main())
            gc.collect()  # a socket left open would warn, which fails the test
        finally:
            process.kill()


@pytest.mark.real
def test_external_servers_are_tested_with_a_password_and_left_clean(
    nothing_left: Path, redis_server: Path
) -> None:
    async def main() -> None:
        env = LocalEnvironment(EnvironmentOptions(nodes=2, run_dir=nothing_left))
        target = Redis(env, TargetOptions())
        try:
            await env.open()
            await target.start()
            for node in env.nodes:
                await target.control.ask(
                    node, "ACL", "SETUSER", "tester", "on", ">secret", "~*", "+@all"
                )
            nodes = ",".join("{}:{}".format(*env.control_address(n)) for n in env.nodes)
            spec = Spec(
                environment="external",
                addresses=nodes,
                nodes=2,
                workload="replica-reads",
                time_limit_s=2,
                username="tester",
            )
            planned_run = plan_run(nothing_left / "results", spec.directory_name)
            await asyncio.to_thread(execute, spec, planned_run, password="secret")
            results = pipeline.judge(planned_run).results
            assert results.valid is True, results.why
            assert await target.control.ask("n1", "DBSIZE") == 0
            assert "secret" not in planned_run.test.read_text()
        finally:
            await env.close()

    asyncio.run(main())


@pytest.mark.real
def test_external_servers_are_reached_over_tls(nothing_left: Path) -> None:
    cert, key = certificate(nothing_left)
    port = PortReservations().take()
    options = {
        "tls-port": str(port),
        "tls-cert-file": str(cert),
        "tls-key-file": str(key),
        "tls-auth-clients": "no",
    }

    async def main() -> None:
        env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=nothing_left))
        binary = str(require_server_binary("redis-7.0"))
        target = Redis(env, TargetOptions(binary=binary, options=options))
        try:
            await env.open()
            await target.start()
            spec_fields = {
                "environment": "external",
                "addresses": f"127.0.0.1:{port}",
                "nodes": 1,
                "tls": True,
                "time_limit_s": 1,
                "overtime_s": 60,
            }
            with_ca = Spec(**spec_fields, tls_ca=str(cert))
            planned_run = plan_run(nothing_left / "results", with_ca.directory_name)
            await asyncio.to_thread(execute, with_ca, planned_run)
            results = pipeline.judge(planned_run).results
            assert results.valid is True, results.why
            without_ca = Spec(**spec_fields)
            planned_run = plan_run(nothing_left / "results", without_ca.directory_name)
            with pytest.raises(Unreachable, match="is not trusted"):
                await asyncio.to_thread(execute, without_ca, planned_run)
        finally:
            await env.close()

    asyncio.run(main())
