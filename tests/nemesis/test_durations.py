"""Compares the planned duration of every fault with a witness other than the fault's own report.

A duration is an argument in ms or seconds, or the hold between the injection and the healing.
Simulated witnesses are exact. Witnesses on real servers assert only a generous lower bound.
"""

import asyncio
import contextlib
import re
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import AsyncMock, Mock

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.nemesis import catalogue
from harness.nemesis.pods import DeletePod, RollingRestart
from harness.nemesis.system import System
from harness.plugins.applications.background.database import Database
from harness.redis.faults import admin_commands
from harness.results import plan_run
from harness.spec import Spec
from tests.support.exploration import soak
from tests.support.scripted_runs import fault

AT_S, UNTIL_S = 0.5, 1.5
HOLD = "hold"
REAL_MS, REAL_MINIMUM_S = 1000, 0.5


class Interval(NamedTuple):
    """A duration that lies between two lines of the simulator's trace.

    Attributes:
        first, last: Patterns for the first such line, and for the first such line after it.
        arguments: The fault's arguments, besides the duration under test.
        startup_s: Time for a process to become ready, before the duration begins.
    """

    first: str
    last: str
    arguments: Mapping[str, Any] = {}
    startup_s: float = 0.0


CUT, UNCUT = r"cut \S", "cut$"
MEMORYDB_PARTITIONS = (
    "",
    "-one",
    "-primary",
    "-halves",
    "-minority",
    "-ring",
    "-bridge",
    "-one-way",
    "-client",
    "-log",
    "-acks",
    "-az",
    "-azs",
    "-turn",
)
TRACED = {
    **{(f"partition{shape}", HOLD): Interval(CUT, UNCUT) for shape in MEMORYDB_PARTITIONS},
    ("clock-drift", HOLD): Interval(r"clock \S+ drifts -?[1-9]", r"clock \S+ drifts 0"),
    ("clock-freeze", HOLD): Interval("pause", r"clock \S+ jumps", {"corrected": False}),
    ("failing-sync", HOLD): Interval(r"disk \S+ fails", r"disk \S+ fails"),
    ("full-disk", HOLD): Interval(r"disk \S+ fails", r"disk \S+ fails"),
    ("kill", HOLD): Interval("kill", "start"),
    ("lossy", HOLD): Interval("lose", r"lose \S+ 0.0$"),
    ("pause", HOLD): Interval("pause", "resume"),
    ("power", HOLD): Interval("power off", "boot"),
    ("power-all", HOLD): Interval("power off", "boot"),
    ("slow", HOLD): Interval("shape", r"shape \S+ 0.0 0.0 0.0$"),
    ("throttle", HOLD): Interval("shape", r"shape \S+ 0.0 0.0 0$"),
    ("clock-freeze", "ms"): Interval("pause", "resume"),
    ("damage-behind", "behind_ms"): Interval(CUT, "kill"),
    ("move-and-kill", "after_ms"): Interval("fault begins", "kill"),
    ("partition-turn", "deaf_ms"): Interval(CUT, CUT),
    ("pause-and-kill", "behind_ms"): Interval("pause", "kill"),
    ("pause-and-kill", "silent_ms"): Interval("kill", "resume"),
    ("pause-lease", "pauses_ms"): Interval("pause", "resume"),
    ("split-and-kill", "after_ms"): Interval(CUT, "kill"),
    ("upgrade", "between_ms"): Interval("start", "kill", startup_s=0.05),
    ("wipe-behind", "behind_ms"): Interval(CUT, "kill"),
}
SAVES = {"rewrite": "aof_rewrite_in_progress", "resync": "rdb_bgsave_in_progress"}
# Faults that make a client's write fail or time out, with their arguments.
BLOCKS_WRITES: Mapping[str, Mapping[str, Any]] = {
    "client-pause": {},
    "command": {"action": "error"},
    "config-set": {"setting": "min-replicas-to-write"},
    "half-open": {},
    "terminate": {},
    "shutdown": {},
    "new-address": {},
}
# Holds without a witness of their own. The schedule that ends them is that of the traced faults.
UNWITNESSED_HOLDS = {
    "partition-bus": "needs Redis Cluster; it only selects other links for `partition`",
    "partition-primaries": "needs Redis Cluster; it only selects other links for `partition`",
    "partition-replicas": "needs Redis Cluster; it only selects other links for `partition`",
    "cut-and-remove": "needs a real consensus group; its hold is a `partition`",
    "move-replica": "needs Redis Cluster; nothing but healing moves the replica back",
    "disconnect": "needs Docker",
    "garble": "needs a network namespace",
    "ambush": "the hold is only the time in which a failpoint may trigger the fault",
    "chase": "the hold is only the time in which failpoints may trigger the fault",
    "cut-replication": "the hold is only the time in which a byte count may trigger the fault",
}
witnessed = {*TRACED}


def witnesses(*durations: tuple[str, str]) -> Callable[[Any], Any]:
    """Register the durations that a test compares, each as (fault, argument or HOLD)."""
    witnessed.update(durations)
    return lambda test: test


def test_every_duration_has_a_witness() -> None:
    durations = set()
    for each in catalogue.all_faults():
        names = [name for name in each.parameters if re.search(r"(^|_)ms$|(?<!_per)_s$", name)]
        if each.tags & {"lasting", "down"} and each.name not in UNWITNESSED_HOLDS:
            names.append(HOLD)
        durations |= {(each.name, name) for name in names}
    assert durations - witnessed == set()


# --- in the simulator


class Line(NamedTuple):
    """A line of a trace. Its time is in seconds since the clients began."""

    time: float
    text: str


def trace_of(folder: Path, *faults: PlannedFault) -> list[Line]:
    """Simulate faults, and return the trace from the planned start of the first."""
    name = faults[0].fault
    spec = Spec(
        target="memorydb",
        environment="simulated",
        time_limit_s=1.8,
        rate=100,
        seed=1,
        nodes={"partition-ring": 5, "move-and-kill": 4}.get(name, 3),
        options={"lease-ms": "200", "backoff-ms": "350"}
        | ({"shards": "2"} if name == "move-and-kill" else {}),
    )
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run, plan=Plan(faults=faults), trace=True)
    rows = [line.strip().split(" ", 1) for line in run.trace.read_text().splitlines()]
    zero = next(float(at) for at, text in rows if text.startswith("clients begin"))
    lines = [Line(round(float(at) - zero, 6), text) for at, text in rows]
    return [Line(AT_S, "fault begins"), *(line for line in lines if line.time >= AT_S)]


def first(trace: list[Line], pattern: str, after: float = 0) -> Line:
    return next(line for line in trace if line.time > after and re.match(pattern, line.text))


def is_traced_in_ci(name: str, duration: str) -> bool:
    """CI traces each fault's own durations, and the hold time of a few faults."""
    return duration != HOLD or name in ("partition", "kill", "pause", "full-disk")


@pytest.mark.system
@pytest.mark.parametrize(
    ("name", "duration"), [each if is_traced_in_ci(*each) else soak(*each) for each in TRACED]
)
def test_the_trace_shows_the_planned_duration(name: str, duration: str, tmp_path: Path) -> None:
    interval = TRACED[name, duration]
    given = {HOLD: {}, "pauses_ms": {duration: [370]}}.get(duration, {duration: 370})
    trace = trace_of(tmp_path, fault(name, AT_S, UNTIL_S, **interval.arguments, **given))
    began = first(trace, interval.first).time
    ended = first(trace, interval.last, after=began).time
    if duration == HOLD:
        assert began < AT_S + 0.11, "a pause may wait 100 ms for queued work"
        assert ended == pytest.approx(UNTIL_S, abs=0.01)
    else:
        assert 0.369 <= ended - began <= 0.38 + interval.startup_s


@witnesses(("ambush", "after_ms"))
@pytest.mark.system
def test_an_ambush_waits_after_its_failpoint(tmp_path: Path) -> None:
    def cut_at(after_ms: int) -> float:
        ambush = fault("ambush", AT_S, UNTIL_S, way="both", after_ms=after_ms, seed=1)
        return first(
            trace_of(tmp_path / str(after_ms), ambush, fault("failover", 0.6, 1)), CUT
        ).time

    assert cut_at(370) - cut_at(0) == pytest.approx(0.37, abs=0.001)


@witnesses(("buggify", "wait_ms"), ("buggify", "after_ms"))
@pytest.mark.system
def test_a_legal_action_waits_for_its_failpoint_and_after_it(tmp_path: Path) -> None:
    arguments = {"action": "hand-over", "at": ["no such mark"], "wait_ms": 170, "after_ms": 200}
    trace = trace_of(tmp_path, fault("buggify", AT_S, UNTIL_S, **arguments))
    assert first(trace, r"log n\d role: hands over").time == pytest.approx(AT_S + 0.37, abs=0.002)


@witnesses(("clock-jump", "ms"))
@pytest.mark.system
def test_a_clock_jumps_by_the_planned_time(tmp_path: Path) -> None:
    trace = trace_of(tmp_path, fault("clock-jump", AT_S, UNTIL_S, victim="n1", ms=370))
    jumps = [line for line in trace if line.text.startswith("clock n1 jumps")]
    assert [(at, int(text.split()[3]) // 10**6) for at, text in jumps] == [(0.5, 370), (1.5, -370)]


@witnesses(("slow", "delay_ms"))
@pytest.mark.system
def test_slow_links_delay_packets_by_the_planned_time(tmp_path: Path) -> None:
    trace = trace_of(tmp_path, fault("slow", AT_S, UNTIL_S, victim="n1", way="both", delay_ms=40))
    sent = [line for line in trace if re.match(r"n1>az\d #\d+ data", line.text)]
    delays = [int(text.split()[-2]) / 1e6 for at, text in sent if AT_S < at < UNTIL_S]
    assert 30 <= min(delays) <= max(delays) <= 51, "the jitter is a quarter of the delay"


SYNCS = {"slow-disk": "fsync_ms", "stalled-disk": "sync_ms"}


@witnesses(*SYNCS.items(), *((name, HOLD) for name in SYNCS))
@pytest.mark.system
@pytest.mark.parametrize("name", SYNCS)
def test_syncs_take_the_planned_time_until_healing(name: str, tmp_path: Path) -> None:
    victim = {"victim": "az1"} if name == "stalled-disk" else {}
    trace = trace_of(tmp_path, fault(name, AT_S, UNTIL_S, **victim, **{SYNCS[name]: 40}))
    synced = [at for at, text in trace if re.match(r"disk az1 fsync \S+segment", text)]
    during = [at for at in synced if AT_S + 0.08 < at < UNTIL_S]
    gaps = [later - earlier for earlier, later in pairwise(during)]
    assert 0.04 <= min(gaps) <= 0.08
    after = [at for at in synced if at > UNTIL_S + 0.08]
    assert min(later - earlier for earlier, later in pairwise(after)) < 0.04


# --- with a stub in place of the environment


def stub_system(**env: Any) -> System[Any, Any]:
    processes = {"n1": "n1", "n2": "n2"}
    stub = Mock(
        processes=processes, nodes=[*processes], pod_name=str, has_removed_pods=False, **env
    )
    return System(stub, Mock())


@witnesses(("rolling-restart", "between_ms"))
def test_a_rolling_restart_waits_between_pods() -> None:
    times: list[float] = []
    remove_pod = AsyncMock(side_effect=lambda *_, **__: times.append(time.monotonic()))
    system = stub_system(remove_pod=remove_pod, await_pod=AsyncMock())
    asyncio.run(RollingRestart().inject(system, {"between_ms": 100}))
    assert times[1] - times[0] >= 0.09


@witnesses(("delete-pod", "grace_s"))
def test_kubernetes_receives_the_grace_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.nemesis.victims.resolve", lambda victim, system: victim)
    system = stub_system(remove_pod=AsyncMock(return_value=None))
    asyncio.run(DeletePod().inject(system, {"victim": "n1", "grace_s": 7}))
    system.env.remove_pod.assert_awaited_once_with("n1", evict=False, grace_s=7)


def test_a_client_pause_outlasts_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.nemesis.victims.resolve", lambda victim, system: victim)
    monkeypatch.setattr(admin_commands, "PAUSE_RENEWAL_S", 0.01)
    system = stub_system(now=time.monotonic_ns, exits=[], state=AsyncMock(return_value="running"))
    system.target.ask = AsyncMock()

    def client_commands() -> list[str]:
        return [call.args[2] for call in system.target.ask.await_args_list if "CLIENT" in call.args]

    async def main() -> None:
        paused = await admin_commands.ClientPause().inject(system, {"victim": "n1"})
        async with asyncio.timeout(10):
            while len(client_commands()) < 3:
                await asyncio.sleep(0.01)
        await paused.heal()
        await asyncio.sleep(0.05)

    asyncio.run(main())
    *pauses, last = client_commands()
    assert ({*pauses}, last) == ({"PAUSE"}, "UNPAUSE")


# --- on real servers


def connect(database: Database, node: str, timeout_s: float = 10) -> redis.Redis:
    host, port = database.address(node)
    return redis.Redis(host, port, socket_timeout=timeout_s, retry=Retry(NoBackoff(), 0))


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Database]:
    with Database(
        Spec(target="redis", nodes=1, options={"save": "3600 1000"}), tmp_path
    ) as started:
        yield started


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    spec = Spec(target="redis", nodes=1, options={"save": "3600 1000"})
    with Database(spec, tmp_path_factory.mktemp("shared-server")) as started:
        yield started


@witnesses(*((name, HOLD) for name in BLOCKS_WRITES))
@pytest.mark.real
@pytest.mark.xdist_group("holds")
@pytest.mark.parametrize("name", BLOCKS_WRITES)
def test_writes_fail_throughout_the_hold(name: str, shared_server: Database) -> None:
    with connect(shared_server, "n1") as client:
        assert client.set("key", "value"), "the previous case's fault is healed"
    with connect(shared_server, "n1", timeout_s=REAL_MINIMUM_S) as client:
        client.ping()
        with shared_server.fault(name, victim="n1", **BLOCKS_WRITES[name]):
            time.sleep(REAL_MINIMUM_S)
            with pytest.raises(redis.RedisError):
                client.set("key", "value")


@witnesses(("command", "delay_ms"))
@pytest.mark.real
def test_a_command_is_delayed_by_the_planned_time(server: Database) -> None:
    with connect(server, "n1") as client, server.fault("command", command="GET", delay_ms=REAL_MS):
        began = time.monotonic()
        client.get("key")
        assert time.monotonic() - began >= REAL_MINIMUM_S


def inject_and_heal(database: Database, name: str, **arguments: Any) -> None:
    with database.fault(name, victim="n1", **arguments):
        pass


@witnesses(("debug-sleep", "ms"))
@pytest.mark.real
def test_a_sleeping_server_does_not_reply(server: Database) -> None:
    with connect(server, "n1") as client, ThreadPoolExecutor() as pool:
        longest = 0.0
        injection = pool.submit(inject_and_heal, server, "debug-sleep", ms=REAL_MS)
        while not injection.done():
            began = time.monotonic()
            client.ping()
            longest = max(longest, time.monotonic() - began)
        injection.result()
    assert longest >= REAL_MINIMUM_S


@witnesses(("terminate", "grace_ms"))
@pytest.mark.real
def test_a_server_keeps_its_connections_during_the_grace_period(server: Database) -> None:
    with connect(server, "n1") as client:
        client.set("key", "value")
        client.config_set("rdb-key-save-delay", 50_000_000)  # the shutdown takes 50 s
    with socket.create_connection(server.address("n1"), 30) as idle, ThreadPoolExecutor() as pool:
        began = time.monotonic()
        injection = pool.submit(inject_and_heal, server, "terminate", grace_ms=REAL_MS)
        with contextlib.suppress(ConnectionError):
            idle.recv(1)
        assert time.monotonic() - began >= REAL_MINIMUM_S
        injection.result()


class SaveCase(NamedTuple):
    name: str
    keys: int
    victim: str = "primary"
    target: str = "redis"


@pytest.mark.soak
@witnesses(*((name, "ms") for name in SAVES))
@pytest.mark.real
@pytest.mark.parametrize(
    "case",
    [
        SaveCase("rewrite", 50_000),
        soak(SaveCase("resync", 3)),
        soak(SaveCase("rewrite", 0, "replica 1")),
        SaveCase("resync", 0, "primary of s2", "cluster"),
    ],
    ids=str,
)
def test_a_background_save_lasts_with_any_amount_of_data(case: SaveCase, tmp_path: Path) -> None:
    spec = Spec(target=case.target, **({"nodes": 2} if case.target == "redis" else {}))
    with Database(spec, tmp_path) as database:
        if case.keys:
            with connect(database, "n1") as client:
                client.mset(dict.fromkeys(map(str, range(case.keys)), ""))
        with (
            database.fault(case.name, victim=case.victim, ms=2 * REAL_MS) as did,
            connect(database, did["node"]) as client,
        ):
            began = time.monotonic()
            while client.info("persistence")[SAVES[case.name]]:
                time.sleep(0.02)
            lasted_s = time.monotonic() - began
            assert client.dbsize() == case.keys, "no filler key is left"
    assert lasted_s >= 2 * REAL_MINIMUM_S
    assert did["effect"]["observed_ms"] <= did["effect"]["lingers_ms"]
