"""A gate is refused as absent exactly if the run lacks its check."""

from dataclasses import replace

import msgspec
import pytest

from harness import pipeline
from harness.cli import run_command
from harness.errors import UsageError
from harness.history.record import Plan
from harness.results import Run
from harness.running import untestable
from harness.running.building.assembly import assemble
from harness.running.untestable import possible_checks, refuse_untestable
from harness.spec import APPLICATION, Spec
from harness.violations.checks import CHECKS
from tests.support.exploration import amount, random_for, soak

ABSENT = "does not have that check"
WORKLOADS = (
    "register", "set", "counter", "bank", "lock", "ttl", "queue", "stream", "sessions", "wait",
    "replica-reads", "list-append", "rw-register", "log",
)  # fmt: skip
# Only the history shows whether an operation created some state, or a replica took over.
DECIDED_BY_THE_HISTORY = {"retained", "one-primary"}


def assert_predicted(folder, **options):
    # With its limit, `recovers` needs no fault, for whose lack a gate has a refusal of its own.
    fixed = {"environment": "simulated", "rate": 40, "time_limit_s": 3, "max_recovery_s": 20}
    spec = Spec(**fixed | options)
    possible = possible_checks(assemble(spec, folder / "dry"))
    pipeline.execute(spec, run := Run(folder / "run"))
    actual = set(pipeline.judge(run).results.claims)
    assert possible - (DECIDED_BY_THE_HISTORY - actual) == actual, spec.command()


@pytest.mark.system
def test_the_predicted_checks_of_random_runs_are_their_checks(tmp_path):
    rng = random_for("possible checks")
    for number in range(amount(len(WORKLOADS))):
        target, workload = (
            rng.choice(["redis-model", "memorydb"]),
            WORKLOADS[number % len(WORKLOADS)],
        )
        nodes = 3 if workload in ("wait", "replica-reads") else rng.choice([1, 3])
        faults = ["clock-jump"] if workload == "ttl" else ["none", "kill", "pause"]
        assert_predicted(
            tmp_path / str(number),
            target=target,
            workload=workload,
            nodes=nodes,
            nemesis=rng.choice(faults),
            seed=rng.randrange(10**6),
        )


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    "options",
    [
        {"target": "redis", "write_concern": "wait=1"},
        {"target": "cluster", "workload": "set"},
        soak({"target": "sentinel", "workload": "stream", "nemesis": "kill"}),
        soak({"target": "cluster", "nodes": 3}),
        soak({"target": "redis", "workload": "lock", "nemesis": "clock-jump"}),
        soak({"target": "redis", "workload": "messages"}),
        soak({"target": "redis", "environment": "local"}),
        soak({"target": "memorydb", "environment": "local", "workload": "sessions"}),
    ],
    ids=lambda options: "-".join(map(str, options.values())),
)
def test_the_predicted_checks_of_real_servers_are_their_checks(tmp_path, options):
    assert_predicted(tmp_path, **options)


@pytest.mark.slow
def test_a_gate_is_refused_unless_its_check_is_possible(tmp_path, monkeypatch):
    parts = assemble(Spec(target="memorydb", environment="simulated", nemesis="kill"), tmp_path)
    possible = possible_checks(parts)
    monkeypatch.setattr(untestable, "possible_checks", lambda _: possible)  # once is enough
    assert possible.isdisjoint(["queue", "fails-over", "persistence"])
    for name in (name for name, each in CHECKS.items() if not each.why_never_fails(parts.spec)):
        gated = replace(parts, spec=msgspec.structs.replace(parts.spec, gate=(name,)))
        if name in possible:
            refuse_untestable(gated)
        else:
            with pytest.raises(UsageError, match=ABSENT):
                refuse_untestable(gated)


@pytest.mark.slow
def test_a_background_database_refuses_an_absent_check(tmp_path):
    """`harness up` and the pytest fixtures pass an empty plan."""
    spec = Spec(target="memorydb", workload=APPLICATION, gate=("queue",))
    with pytest.raises(UsageError, match=ABSENT):
        pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan())
    assert not (tmp_path / "run").exists()


@pytest.mark.system
@pytest.mark.parametrize(
    "command",
    [
        "run test.toml",
        "run --target memorydb --gate queue --application true",
        soak("matrix test.toml --jobs 1"),
        soak("up --target memorydb --gate queue"),
    ],
)
def test_every_command_refuses_an_absent_check(command, tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "test.toml").write_text('target = "memorydb"\ngate = ["queue"]\n')
    assert run_command(command.split()) == 254
    assert ABSENT in " ".join(capfd.readouterr().err.split())
