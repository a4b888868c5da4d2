"""Crashes make a run invalid, unless a fault may explain them; other exits leave it unknown."""

from __future__ import annotations

import asyncio
import json
import sys
from dataclasses import replace as replace_spec
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness import Spec, pipeline
from harness.checkers.coverage import Coverage
from harness.checkers.health.crashes import Crashes
from harness.cli.commands import run_command
from harness.environments.protocol import ProcessSpec
from harness.errors import EnvironmentFailed
from harness.history import History, Op
from harness.history.events import (
    Alarm,
    Crashed,
    Ended,
    EventPayload,
    FaultBegan,
    FaultEnded,
    ProcessEnded,
    operations,
)
from harness.history.record import Promise, ResolvedSpec, Results
from harness.history.recorded import Recorded
from harness.host import Host
from harness.judging.gate import Gate, KnownFailure
from harness.results import Run
from targets.replicated.redis_model.target import RedisModel
from tests.support.claims import record

S = 10**9
TRUNCATED = "Fatal error: the truncated file is not the last file"
BINDS, NOTHING = Promise("it holds"), Promise("it may not", binds=False)
DISK = {"node": "n1", "fails": "write"}
DID = {"full-disk": DISK, "power": {"nodes": ["n1"]}, "damage": {"process": "n1", "file": "log"}}
HARMS = {**{kind: ["disks", "memory"] for kind in DID}, "kill": ["memory"], "slow-disk": ["disks"]}


def run_with(*events: tuple[int, EventPayload], **under: Promise) -> Recorded:
    """Return a recorded run with the given events, each as (time in seconds, event).

    Args:
        **promises: The target's guarantee under each kind of fault, with `_` for `-` in the kind.
    """
    ops = [
        op
        for i, (time, what) in enumerate([*events, (60, Ended())])
        for op in operations(what, None, 2 * i, time * S)
    ]
    made = record(fault_commands={"shoot": "begin=a;heal=b;probe=c"})
    promised = {kind.replace("_", "-"): promise for kind, promise in under.items()}
    return Recorded(History(ops), replace(made, asked=ResolvedSpec(harms=HARMS, under=promised)))


def fault(kind: str, **effect: Any) -> list[tuple[int, EventPayload]]:
    """Return the events of a fault that lasts from 10 s to 20 s."""
    began = FaultBegan(fault=kind, did=DID.get(kind, {}))
    return [(10, began), (20, FaultEnded(fault=kind, effective=True, effect=effect))]


def crash(kind: Any, at_s: int, *, restarted: bool = False, process: str = "n1") -> Crashed:
    after = 2 * S if restarted else None
    return Crashed(process=process, kind=kind, cause="x", fatal=True, after=after, until=at_s * S)


@pytest.mark.parametrize(
    ("kind", "promise", "crashed", "valid"),
    [
        ("kill", None, crash("assertion", 15, restarted=True), False),
        ("slow-disk", None, crash("assertion", 15, restarted=True), False),
        ("shoot", None, crash("signal", 5), False),
        ("shoot", BINDS, crash("signal", 15), "unknown"),
        ("shoot", None, crash("signal", 21), "unknown"),
        ("shoot", None, crash("signal", 40), False),
        ("shoot", None, crash("data", 40, restarted=True), "unknown"),
        ("shoot", None, Crashed(process="n1", kind="signal", cause="x"), "unknown"),
        ("power", BINDS, crash("data", 20, restarted=True), False),
        ("power", None, crash("data", 20, restarted=True), "unknown"),
        ("power", None, crash("data", 20, restarted=True, process="n2"), False),
        ("full-disk", BINDS, crash("signal", 15), False),
        ("full-disk", BINDS, crash("data", 15, restarted=True), "unknown"),
        ("full-disk", BINDS, crash("data", 40, restarted=True), False),
        ("full-disk", None, crash("assertion", 15), "unknown"),
        ("full-disk", NOTHING, crash("signal", 15), False),
        ("full-disk", NOTHING, crash("data", 40, restarted=True), "unknown"),
        ("damage", BINDS, crash("data", 40, restarted=True), "unknown"),
        ("damage", BINDS, crash("signal", 40, restarted=True), False),
        ("clock-jump", None, crash("assertion", 15), "unknown"),
        ("clock-freeze", NOTHING, crash("assertion", 40), "unknown"),
    ],
)
def test_a_fault_excuses_only_the_crashes_that_it_may_explain(
    kind: str, promise: Promise | None, crashed: Crashed, valid: object
) -> None:
    recorded = run_with(*fault(kind), (60, crashed), **({kind: promise} if promise else {}))
    verdict = Crashes().check(recorded)
    assert verdict.valid == valid
    assert valid is False or kind in verdict.why


def test_a_deliberate_panic_on_a_failing_disk_is_no_violation() -> None:
    quote = "Guru Meditation: Replica was unable to write command to disk. #server.c:3890"
    panic = replace(crash("assertion", 30), quote=quote)
    aborted = ProcessEnded(process="n1", code=-6, what="ended by itself with code -6")

    def valid(event: EventPayload) -> object:
        return Crashes().check(run_with(*fault("full-disk"), (60, event), full_disk=BINDS)).valid

    assert valid(panic) == valid(aborted) == "unknown"
    assert valid(replace(panic, process="n2")) is False
    assert valid(replace(panic, after=25 * S)) is False
    assert valid(replace(panic, quote="==> aof.c:1 'len > 0' is not true")) is False


def test_an_exit_on_a_failing_disk_needs_a_promise() -> None:
    events = fault("full-disk", node="n1", gave_up=True)
    assert Crashes().check(run_with(*events, full_disk=BINDS)).valid is True
    assert Crashes().check(run_with(*events)).valid == "unknown"


@pytest.mark.parametrize(
    ("code", "line", "alarm", "id"),
    [
        (-11, "Suspect RAM error?", None, "fatal-signal"),
        (139, "", "crashed by signal", "fatal-signal"),
        (-6, "", "ASSERTION FAILED", "assertion-failed"),
        (None, "", "crashed by signal", "fatal-signal"),
        (1, TRUNCATED, None, "data-refused"),
        (1, "Background AOF rewrite finished successfully", None, None),
        (-6, "", "Out Of Memory allocating", None),
        (-9, "Fatal error loading the DB", None, None),
    ],
)
def test_runs_of_earlier_releases(code: int | None, line: str, alarm: str, id: str | None) -> None:
    what = f"ended by itself with code {code}: {line}"
    events: list[EventPayload] = [ProcessEnded(process="n1", code=code, what=what)] if code else []
    events += [Alarm(process="n1", what=f"logged {alarm!r}")] if alarm else []
    recorded = run_with(*((60, each) for each in events))
    verdict = Crashes().check(recorded)
    assert [each["id"] for each in verdict.evidence.get("findings", ())] == ([id] if id else [])
    coverage = Coverage(minimum={}, faults=(), final=False).check(recorded)
    assert (verdict.valid, coverage.valid) == ((False, True) if id else ("unknown", "unknown"))


class Failing(RedisModel):
    """A target whose node n3 fails an assertion `after_s` seconds into its first start.

    The seed selects one of two assertions, so that a hunt finds two different causes.
    """

    after_s = 3.0  # the clients have started by then

    def spec(self, node: str) -> ProcessSpec:
        made = super().spec(node)
        if node != "n3" or any(each.process == node for each in self.env.exits):
            return made

        async def main(host: Host) -> None:
            assert made.main is not None
            serving = asyncio.ensure_future(made.main(host))
            await asyncio.wait([serving], timeout=self.after_s)
            self.fail()

        return replace_spec(made, main=main)

    def fail(self) -> None:
        seed = int(self.env.world.seed)  # type: ignore[attr-defined]
        if seed % 2:
            raise AssertionError(f"odd {seed}")
        raise AssertionError(f"even {seed}")


class FailingAtOnce(Failing):
    after_s = 0.0


class Refusing(RedisModel):
    """A target whose node n3 exits after 3 s, and then fails to load its data on restart."""

    def spec(self, node: str) -> ProcessSpec:
        made = super().spec(node)
        starts = sum(each.process == node for each in self.env.exits)
        if node != "n3" or starts > 1:
            return made

        async def main(host: Host) -> None:
            assert made.main is not None
            if starts:
                raise SystemExit(TRUNCATED)
            await asyncio.wait([asyncio.ensure_future(made.main(host))], timeout=3)
            raise SystemExit("giving up")

        return replace_spec(made, main=main)

    async def restart(self, node: str) -> None:
        try:
            await super().restart(node)
        except EnvironmentFailed:
            await super().restart(node)


def simulated(folder: Path, target: str, nemesis: str = "none") -> tuple[Spec, Results]:
    spec = Spec(
        target=f"{__name__}:{target}", environment="simulated", nemesis=nemesis, time_limit_s=6,
        rate=50, seed=1,
    )  # fmt: skip
    return spec, pipeline.run(spec, Run(folder / "run"))


def test_a_restart_hides_no_crash_and_a_baseline_can_list_it(tmp_path: Path) -> None:
    spec, results = simulated(tmp_path, "Failing", "slow")
    assert results.valid is False
    assert results.why.startswith("crashes: 1 assertion failed: n3 failed an assertion at ")
    assert results.why.endswith("AssertionError: odd 1")
    assert results.headline.startswith("A failed assertion on n3: AssertionError at test_crashes")
    assert Gate(baseline=[KnownFailure(claim="crashes")]).outcome(spec, results).code == 0


def test_each_exit_is_quoted_from_its_own_start(tmp_path: Path) -> None:
    _, results = simulated(tmp_path, "Refusing", "slow")
    (finding,) = results.claims["crashes"].evidence["findings"]
    assert (finding["id"], finding["cause"]) == ("data-refused", TRUNCATED)
    assert results.claims["coverage"].why.endswith("giving up")
    assert results.claims["recovers"].valid is True


def test_a_crash_that_aborts_the_run_gets_a_verdict(tmp_path: Path) -> None:
    _, results = simulated(tmp_path, "FailingAtOnce")
    assert results.claims["crashes"].valid is False
    assert "the run was aborted" in results.claims["coverage"].why


def test_a_hunt_groups_crashes_by_cause(tmp_path: Path) -> None:
    given = f"--target {__name__}:Failing --env simulated --workload set --nemesis slow --nodes 3"
    given += " --time-limit 4 --rate 30 --runs 3 --at-once 1 --seed 1 --no-shrink"
    assert run_command(["hunt", *given.split(), "--results", str(tmp_path)]) == 1
    (file,) = tmp_path.glob("hunt/2*/hunt.json")
    groups = json.loads(file.read_text())["groups"]
    assert [(each["claim"], each["id"]) for each in groups] == [("crashes", "assertion-failed")] * 2
    assert sum(each["times"] for each in groups) == 3


@pytest.mark.real
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_real_server_that_a_wrapper_restarts_after_a_crash(
    tmp_path: Path, redis_server: Path
) -> None:
    script = tmp_path / "wrapper.sh"
    server = f"{redis_server} --port $1 --bind 127.0.0.1 --crash-memcheck-enabled no"
    script.write_text(f"timeout -s SEGV 1 {server}\n{server}\n")  # the wrapper never exits
    given = ["--nodes", "1", "--command", f"sh {script} {{port}}", "--time-limit", "2"]
    assert run_command(["run", *given, "--rate", "50", "--results", str(tmp_path / "r")]) == 1
    why = json.loads((tmp_path / "r" / "latest" / "results.json").read_text())["why"]
    assert "n1 crashed with SIGSEGV" in why
    assert "crashed by signal: 11" in why


@pytest.mark.parametrize(("served_at_s", "valid"), [(1, False), (3, "unknown")])
def test_a_start_that_served_clients_has_not_refused_its_data(served_at_s: int, valid) -> None:
    run = run_with((30, crash("data", 30, restarted=True)))
    at = served_at_s * S
    read = [
        Op(0, at, "invoke", 0, "read", [0, None]),
        Op(1, at, "ok", 0, "read", [0, 1], node="n1"),
    ]
    history = History([*read, *(replace(op, index=op.index + 2) for op in run.history)])
    assert Crashes().check(Recorded(history, run.record)).valid == valid
