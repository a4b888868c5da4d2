"""When a fault ended, and until when it may have been active."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness import pipeline
from harness.account.faults import Faults
from harness.errors import UsageError
from harness.history.fault_timeline import FaultSpan, planned_faults
from harness.history.record import Plan, PlannedFault
from harness.nemesis.definition import CompletedFault, Definition, Injection, declared_facts
from harness.nemesis.process import Pause
from harness.nemesis.protocol import Arguments, Effect
from harness.results import plan_run
from harness.simulation.lockstep import process
from harness.spec import Spec
from harness.wording.sentences import describe_fault_effect
from tests.conftest import ROOT, skip_unless_available
from tests.support.fault_histories import ScriptedFault, with_faults
from tests.support.scripted_runs import fault

MS = 10**6


@pytest.mark.parametrize(
    ("others", "effect", "until_ms"),
    [
        ([], {}, 212),
        ([ScriptedFault("pause", 50, 398)], {}, 562),
        ([ScriptedFault("pause", 150, 398)], {}, 462),
        ([ScriptedFault("clock-freeze", 50, 398)], {}, 562),
        ([ScriptedFault("pause", 50, 398), ScriptedFault("stalled-disk", 60, 298)], {}, 562),
        ([ScriptedFault("pause", 50, 398), ScriptedFault("pause", 500, 598)], {}, 662),
        ([ScriptedFault("pause", 50, 398, node="n2")], {}, 212),
        ([ScriptedFault("pause", 300, 398)], {}, 212),
        ([ScriptedFault("pause", 50, 398)], {"ended_after_ms": 20}, 212),
    ],
)
def test_a_suspended_node_prolongs_a_save(
    others: list[ScriptedFault], effect: dict[str, int], until_ms: int
) -> None:
    save = ScriptedFault("rewrite", 10, 100, effect={"lingers_ms": 200, **effect})
    (span,) = Faults.of(with_faults(save, *others)).named("rewrite")
    assert span.possibly_until == until_ms * MS


class Undeclared(Definition):
    name = "mine"
    traits = Pause.traits
    tags = frozenset({"lasting"})


class Declared(Undeclared):
    measures = ("ended_after_ms",)


def span_of(definition: Definition, effect: dict[str, Any]) -> FaultSpan:
    events = with_faults(ScriptedFault("mine", 10, 100, effect=effect)).events
    return next(planned_faults(events, lambda _: declared_facts(definition)))


def test_only_a_declared_end_counts() -> None:
    ignored, used = (span_of(each, {"ended_after_ms": 5}) for each in (Undeclared(), Declared()))
    assert (ignored.ended, ignored.certain) == (102 * MS, (12 * MS, 100 * MS))
    assert (used.ended, used.certain, used.possibly_until) == (17 * MS, None, 102 * MS)


@pytest.mark.parametrize("value", [None, "soon", [1], -1, True])
def test_other_values_are_ignored(value: object) -> None:
    effect = dict.fromkeys(("ended_after_ms", "died_after_ms", "lingers_ms", "observed_ms"), value)
    span = span_of(Declared(), effect)
    assert span.ended == span.possibly_until == 102 * MS
    assert describe_fault_effect({**effect, "connections": 2}).count("it reset 2 connections") == 1


class Misspelled(Undeclared):
    tags = frozenset({"kill"})  # type: ignore[arg-type]

    async def inject(self, system: Any, arguments: Arguments) -> Injection:
        async def heal() -> Effect:
            return Effect(True, {"ended_after_ms": None})

        return Injection({"node": "n1"}, heal)


@pytest.mark.system
def test_a_run_warns_about_a_misspelled_tag(tmp_path: Path) -> None:
    options = "--target memorydb --env simulated --time-limit 3 --rate 100 --seed 5"
    options += f" --nemesis {__name__}:Misspelled"
    done = subprocess.run(
        [sys.executable, "-m", "harness", "run", *options.split()],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "'kill' is not a tag (did you mean 'kills'?)" in done.stdout


class ListFillers(Undeclared):
    """Records the filler keys of every node."""

    name = f"{__name__}:ListFillers"

    async def inject(self, system: Any, arguments: Arguments) -> CompletedFault:
        pattern = f"{system.filler_prefix}*"
        keys = [await system.target.ask(node, "KEYS", pattern) for node in system.env.nodes]
        return CompletedFault({"fillers": [len(each) for each in keys]}, Effect(True, {}))


def simulate(folder: Path, *faults: PlannedFault) -> dict[str, Any]:
    """Run Redis in the simulator, and return the value that completed each step of a fault."""
    try:
        process.library_path()
    except UsageError as e:
        skip_unless_available(False, str(e))
    options: dict[str, Any] = {"env": "simulated", "time_limit_s": 6, "rate": 20, "seed": 5}
    spec = Spec(target="redis", workload="set", **options)
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run, plan=Plan(faults=faults))
    rows = map(json.loads, run.history.read_text().splitlines())
    return {row["f"]: row.get("value") for row in rows if row["process"] == "nemesis"}


@pytest.mark.real
@pytest.mark.parametrize("name", ["rewrite", "resync"])
def test_a_simulated_save_lasts_as_planned(name: str, tmp_path: Path) -> None:
    steps = simulate(
        tmp_path, fault(name, 1, 5, victim="n1", ms=2000), fault(ListFillers.name, 5.5, 5.6)
    )
    stop = steps[f"stop-{name}"]
    assert steps[f"start-{ListFillers.name}"]["did"]["fillers"] == [0, 0, 0]
    assert stop["effective"]
    assert 1900 <= stop["effect"]["observed_ms"] <= stop["effect"]["ended_after_ms"] <= 2200


@pytest.mark.real
def test_a_save_that_another_fault_cuts_short_had_an_effect(tmp_path: Path) -> None:
    faults = fault("rewrite", 1, 5, victim="n2", ms=3000), fault("restart", 1.5, 5, victim="n2")
    stop = simulate(tmp_path, *faults)["stop-rewrite"]
    assert stop["effective"]
    assert stop["effect"]["ended_after_ms"] < 1500


@pytest.mark.real
def test_a_rewrite_on_a_saving_node_is_skipped_with_a_remedy(tmp_path: Path) -> None:
    faults = fault("resync", 1, 5, victim="n1", ms=3000), fault("rewrite", 3, 5, victim="n1", ms=1)
    reason = simulate(tmp_path, *faults)["start-rewrite"]["skipped"]
    assert "already saving" in reason
    assert "another `victim`" in reason
