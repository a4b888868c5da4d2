"""Crashes make a run invalid, unless a fault may explain them; other exits leave it unknown."""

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
from harness.checkers.health.crashes import Crashes, Invariants, UnexplainedDamage
from harness.cli.commands import run_command
from harness.environments.protocol import ProcessSpec
from harness.errors import EnvironmentFailed
from harness.history import History, Op
from harness.history.events import (
    Alarm,
    Crashed,
    Doubt,
    Ended,
    EventPayload,
    FaultBegan,
    FaultEnded,
    ProcessEnded,
    operations,
)
from harness.history.record import Promise, ResolvedSpec
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.host import Host
from harness.judging.baseline import Gate, KnownFailure
from harness.results import Run
from targets.replicated.redis_model.target import RedisModel
from tests.nemesis.consensus_model import Group
from tests.support.history_builders import make_run_record
from tests.support.runs.consensus_faults import fault, simulate
from tests.support.verdicts import violation_ids

SECOND_NS = 10**9
TRUNCATED = "Fatal error: the truncated file is not the last file"
BINDING_PROMISE, NONBINDING_PROMISE = Promise("it holds"), Promise("it may not", binds=False)
DISK = {"node": "n1", "fails": "write"}
FAULT_ACTIONS = {
    "full-disk": DISK,
    "power": {"nodes": ["n1"]},
    "damage": {"process": "n1", "file": "log"},
}
HARMS = {
    **{kind: ["disks", "memory"] for kind in FAULT_ACTIONS},
    "kill": ["memory"],
    "slow-disk": ["disks"],
}


def recorded_with_events(*events: tuple[int, EventPayload], **promises: Promise) -> Recorded:
    """Return a recorded run with the given events, each as (time in seconds, event).

    Args:
        **promises: The target's guarantee under each kind of fault, with `_` for `-` in the kind.
    """
    ops = [
        op
        for i, (time, event) in enumerate([*events, (60, Ended())])
        for op in operations(event, None, 2 * i, time * SECOND_NS)
    ]
    run_record = make_run_record(fault_commands={"shoot": "begin=a;heal=b;probe=c"})
    promised = {kind.replace("_", "-"): promise for kind, promise in promises.items()}
    return Recorded(
        History(ops), replace(run_record, asked=ResolvedSpec(harms=HARMS, under=promised))
    )


def fault_events(kind: str, **effect: Any) -> list[tuple[int, EventPayload]]:
    """Return the events of a fault that lasts from 10 s to 20 s."""
    began = FaultBegan(fault=kind, did=FAULT_ACTIONS.get(kind, {}))
    return [(10, began), (20, FaultEnded(fault=kind, effective=True, effect=effect))]


def crash(kind: Any, at_s: int, *, restarted: bool = False, process: str = "n1") -> Crashed:
    after = 2 * SECOND_NS if restarted else None
    return Crashed(
        process=process, kind=kind, cause="x", fatal=True, after=after, until=at_s * SECOND_NS
    )


@pytest.mark.parametrize(
    ("kind", "promise", "crashed", "valid"),
    [
        ("kill", None, crash("assertion", 15, restarted=True), False),
        ("slow-disk", None, crash("assertion", 15, restarted=True), False),
        ("shoot", None, crash("signal", 5), False),
        ("shoot", BINDING_PROMISE, crash("signal", 15), "unknown"),
        ("shoot", None, crash("signal", 21), "unknown"),
        ("shoot", None, crash("signal", 40), False),
        ("shoot", None, crash("data", 40, restarted=True), "unknown"),
        ("shoot", None, Crashed(process="n1", kind="signal", cause="x"), "unknown"),
        ("power", BINDING_PROMISE, crash("data", 20, restarted=True), False),
        ("power", None, crash("data", 20, restarted=True), "unknown"),
        ("power", None, crash("data", 20, restarted=True, process="n2"), False),
        ("full-disk", BINDING_PROMISE, crash("signal", 15), False),
        ("full-disk", BINDING_PROMISE, crash("data", 15, restarted=True), "unknown"),
        ("full-disk", BINDING_PROMISE, crash("data", 40, restarted=True), False),
        ("full-disk", None, crash("assertion", 15), "unknown"),
        ("full-disk", NONBINDING_PROMISE, crash("signal", 15), False),
        ("full-disk", NONBINDING_PROMISE, crash("data", 40, restarted=True), "unknown"),
        ("damage", BINDING_PROMISE, crash("data", 40, restarted=True), "unknown"),
        ("damage", BINDING_PROMISE, crash("signal", 40, restarted=True), False),
        ("kill", None, crash("restart", 40, restarted=True), False),
        ("upgrade", None, crash("restart", 40, restarted=True), "unknown"),
        ("full-disk", BINDING_PROMISE, crash("restart", 40, restarted=True), "unknown"),
        ("clock-jump", None, crash("assertion", 15), "unknown"),
        ("clock-freeze", NONBINDING_PROMISE, crash("assertion", 25), "unknown"),
        ("clock-freeze", NONBINDING_PROMISE, crash("assertion", 40), False),
    ],
)
def test_a_fault_excuses_only_the_crashes_that_it_may_explain(
    kind: str, promise: Promise | None, crashed: Crashed, valid: object
) -> None:
    recorded = recorded_with_events(
        *fault_events(kind), (60, crashed), **({kind: promise} if promise else {})
    )
    verdict = Crashes().check(recorded)
    assert verdict.valid == valid
    assert verdict.reasons == ((Reason.SERVER_ERROR,) if valid == "unknown" else ())
    assert valid is False or kind in verdict.why


def test_a_deliberate_panic_on_a_failing_disk_is_no_violation() -> None:
    quote = "Guru Meditation: Replica was unable to write command to disk. #server.c:3890"
    panic = replace(crash("assertion", 30), quote=quote)
    aborted = ProcessEnded(process="n1", code=-6, what="ended by itself with code -6")

    def validity_with(event: EventPayload) -> object:
        return (
            Crashes()
            .check(
                recorded_with_events(
                    *fault_events("full-disk"), (60, event), full_disk=BINDING_PROMISE
                )
            )
            .valid
        )

    assert validity_with(panic) == validity_with(aborted) == "unknown"
    assert validity_with(replace(panic, process="n2")) is False
    assert validity_with(replace(panic, after=25 * SECOND_NS)) is False
    assert validity_with(replace(panic, quote="==> aof.c:1 'len > 0' is not true")) is False


def test_an_unknown_server_may_panic_in_its_own_words_after_a_disk_error() -> None:
    panic = replace(crash("assertion", 25), quote="PANIC")
    late = replace(panic, until=50 * SECOND_NS)
    for event, valid in [(panic, "unknown"), (late, False), (replace(panic, process="n2"), False)]:
        recorded = recorded_with_events(*fault_events("full-disk"), (60, event))
        assert Crashes().check(recorded).valid == valid


def test_exit_on_a_failing_disk_is_valid_only_if_the_target_declares_a_guarantee() -> None:
    events = fault_events("full-disk", node="n1", gave_up=True)
    assert Crashes().check(recorded_with_events(*events, full_disk=BINDING_PROMISE)).valid is True
    assert Crashes().check(recorded_with_events(*events)).valid == "unknown"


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
def test_crashes_are_recognized_in_histories_of_earlier_releases(
    code: int | None, line: str, alarm: str, id: str | None
) -> None:
    what = f"ended by itself with code {code}: {line}"
    events: list[EventPayload] = [ProcessEnded(process="n1", code=code, what=what)] if code else []
    events += [Alarm(process="n1", what=f"logged {alarm!r}")] if alarm else []
    recorded = recorded_with_events(*((60, each) for each in events))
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
        original = super().spec(node)
        if node != "n3" or any(each.process == node for each in self.env.exits):
            return original

        async def main(host: Host) -> None:
            assert original.main is not None
            serving = asyncio.ensure_future(original.main(host))
            await asyncio.wait([serving], timeout=self.after_s)
            self.fail()

        return replace_spec(original, main=main)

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
        original = super().spec(node)
        starts = sum(each.process == node for each in self.env.exits)
        if node != "n3" or starts > 1:
            return original

        async def main(host: Host) -> None:
            assert original.main is not None
            if starts:
                raise SystemExit(TRUNCATED)
            await asyncio.wait([asyncio.ensure_future(original.main(host))], timeout=3)
            raise SystemExit("giving up")

        return replace_spec(original, main=main)

    async def restart(self, node: str) -> None:
        try:
            await super().restart(node)
        except EnvironmentFailed:
            await super().restart(node)


def run_simulation(folder: Path, target: str, nemesis: str = "none") -> tuple[Spec, Results]:
    spec = Spec(
        target=f"{__name__}:{target}",
        environment="simulated",
        nemesis=nemesis,
        time_limit_s=6,
        rate=50,
        seed=1,
    )
    return spec, pipeline.run(spec, Run(folder / "run"))


@pytest.mark.system
def test_crash_is_reported_despite_a_restart_and_can_be_listed_in_a_baseline(
    tmp_path: Path,
) -> None:
    spec, results = run_simulation(tmp_path, "Failing", "slow")
    assert results.valid is False
    assert violation_ids(results.claims["crashes"]) == {"assertion-failed"}
    assert results.why.startswith("crashes: 1 assertion failed: n3 failed an assertion at ")
    assert results.why.endswith("AssertionError: odd 1")
    assert results.headline.startswith("A failed assertion on n3: AssertionError at test_crashes")
    assert Gate(baseline=[KnownFailure(claim="crashes")]).outcome(spec, results).code == 0


@pytest.mark.system
def test_each_exit_quotes_the_log_of_its_own_process_start(tmp_path: Path) -> None:
    _, results = run_simulation(tmp_path, "Refusing", "slow")
    (finding,) = results.claims["crashes"].evidence["findings"]
    assert (finding["id"], finding["cause"]) == ("data-refused", TRUNCATED)
    assert results.claims["coverage"].why.endswith("giving up")
    assert results.claims["recovers"].valid is True


@pytest.mark.system
@pytest.mark.parametrize(
    ("messages", "cause"),
    [
        (["gap at entry 12", "gap at entry 13"], "gap at entry N"),
        (["gap at entry 12"], None),  # the second restart succeeds
        (["the file is locked", "no peers"], None),
        (["bind: address already in use"] * 2, None),
    ],
)
def test_a_node_that_never_restarts_after_a_kill_is_a_violation(
    messages: list[str], cause: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    working = Group.process

    def process(self: Group, node: str) -> ProcessSpec:
        exits = sum(each.process == node for each in self.env.exits)

        async def main(host: Host) -> None:
            raise SystemExit(messages[exits - 1])

        spec = working(self, node)
        return replace_spec(spec, main=main) if 0 < exits <= len(messages) else spec

    monkeypatch.setattr(Group, "process", process)
    results, _ = simulate(tmp_path, fault("kill", "n2"))
    findings = results.claims["crashes"].evidence.get("findings", ())
    assert [(f["id"], f["cause"]) for f in findings] == [("restart-failed", cause)] * bool(cause)
    assert results.valid == (False if cause else "unknown")


@pytest.mark.system
def test_a_crash_that_aborts_the_run_gets_a_verdict(tmp_path: Path) -> None:
    _, results = run_simulation(tmp_path, "FailingAtOnce")
    assert results.claims["crashes"].valid is False
    assert Reason.UNEXPECTED_EVENT in results.claims["coverage"].reasons
    assert "the run was aborted" in results.claims["coverage"].why


@pytest.mark.system
def test_a_hunt_groups_crashes_by_cause(tmp_path: Path) -> None:
    flags = f"--target {__name__}:Failing --env simulated --workload set --nemesis slow --nodes 3"
    flags += " --time-limit 4 --rate 30 --runs 3 --at-once 1 --seed 1 --no-shrink"
    assert run_command(["hunt", *flags.split(), "--results", str(tmp_path)]) == 1
    (file,) = tmp_path.glob("hunt/2*/hunt.json")
    groups = json.loads(file.read_text())["groups"]
    assert [(each["claim"], each["id"]) for each in groups] == [("crashes", "assertion-failed")] * 2
    assert sum(each["times"] for each in groups) == 3


@pytest.mark.real
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_crash_is_found_even_if_a_wrapper_restarts_the_server(
    tmp_path: Path, redis_server: Path
) -> None:
    script = tmp_path / "wrapper.sh"
    server = f"{redis_server} --port $1 --bind 127.0.0.1 --crash-memcheck-enabled no"
    # Without --foreground, timeout sends a second signal, which can kill Redis before it logs.
    script.write_text(f"timeout --foreground -s SEGV 1 {server}\n{server}\n")  # never exits
    flags = ["--nodes", "1", "--command", f"sh {script} {{port}}", "--time-limit", "2"]
    assert run_command(["run", *flags, "--rate", "50", "--results", str(tmp_path / "r")]) == 1
    why = json.loads((tmp_path / "r" / "latest" / "results.json").read_text())["why"]
    assert "n1 crashed with SIGSEGV" in why
    assert "crashed by signal: 11" in why


@pytest.mark.parametrize(("served_at_s", "valid"), [(1, False), (3, "unknown")])
def test_process_that_served_clients_is_not_reported_as_rejecting_its_data(
    served_at_s: int, valid
) -> None:
    run = recorded_with_events((30, crash("data", 30, restarted=True)))
    at = served_at_s * SECOND_NS
    read = [
        Op(0, at, "invoke", 0, "read", [0, None]),
        Op(1, at, "ok", 0, "read", [0, 1], node="n1"),
    ]
    history = History([*read, *(replace(op, index=op.index + 2) for op in run.history)])
    assert Crashes().check(Recorded(history, run.record)).valid == valid


@pytest.mark.parametrize(
    ("kind", "valid"), [("slow-disk", False), ("stalled-disk", False), ("power", "unknown")]
)
def test_a_delayed_fsync_does_not_explain_corrupt_data(kind: str, valid: object) -> None:
    alarm = Alarm(process="n1", what="Internal error in RDB reading", damage=True)
    recorded = recorded_with_events(*fault_events(kind), (30, alarm))
    assert UnexplainedDamage([kind]).check(recorded).valid == valid


@pytest.mark.parametrize(
    ("promises", "valid"),
    [
        ({"full_disk": Promise("no write is lost")}, False),
        ({"full_disk": Promise("anything may happen", binds=False)}, "unknown"),
        ({}, "unknown"),
    ],
)
def test_a_full_disk_explains_corrupt_data_only_without_a_guarantee(promises, valid):
    alarm = Alarm(process="n1", what="crc mismatch", damage=True)
    recorded = recorded_with_events(*fault_events("full-disk"), (30, alarm), **promises)
    assert UnexplainedDamage(["full-disk"]).check(recorded).valid == valid


@pytest.mark.parametrize("checker", [UnexplainedDamage(()), Invariants()])
def test_checks_of_the_logs_are_unknown_without_the_logs(checker: Any) -> None:
    complete = recorded_with_events()
    assert complete.record is not None
    assert checker.check(complete).valid is True
    without_logs = [
        Recorded(
            complete.history,
            replace(
                complete.record, environment=replace(complete.record.environment, environment=name)
            ),
        )
        for name in ("external", "ssh-service")
    ]
    for recorded in (
        *without_logs,
        Recorded(History([]), complete.record),
        recorded_with_events((1, Doubt(what="cannot read the server logs: no route to host"))),
        recorded_with_events((1, Doubt(what="the log file of n1 was deleted or truncated"))),
    ):
        verdict = checker.check(recorded)
        assert (verdict.valid, verdict.judged) == ("unknown", False)
        assert "cannot be detected, because" in verdict.why


@pytest.mark.parametrize("kind", ["damage", "wipe"])
def test_a_file_fault_on_another_node_excuses_no_crash(kind: str) -> None:
    recorded = recorded_with_events(
        (10, FaultBegan(fault=kind, did={"node": "n2"})),
        (20, FaultEnded(fault=kind, effective=True)),
        (60, crash("data", 40, restarted=True)),
    )
    verdict = Crashes().check(recorded)
    assert (verdict.valid, violation_ids(verdict)) == (False, {"data-refused"})
