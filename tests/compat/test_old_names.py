"""The API that earlier releases documented still works under its old names."""

from __future__ import annotations

import importlib
import sys
import warnings
from pathlib import Path
from unittest import mock

import pytest

from harness import Run, pipeline
from harness.cli import run_command
from harness.compat.old_names import ENTRY_POINTS, MODULES, NAMES
from harness.compat.plugins import current_name
from harness.history import History, Op
from harness.history.record import TargetInfo
from harness.models.register import CasRegister
from harness.redis.client import WrongReply
from harness.registry import names
from harness.running.resolving import make_workload
from harness.spec import Spec

OLD = "ignore:.* has been renamed to :DeprecationWarning"


@pytest.mark.parametrize("old", ENTRY_POINTS)
def test_an_old_name_on_the_command_line_means_one_that_is_registered(old: str) -> None:
    group, _, name = old.partition("/")
    assert name not in names(group)
    assert ENTRY_POINTS[old] in names(group)


@pytest.mark.parametrize("old", [*MODULES, *NAMES])
def test_old_import_warns_once_and_names_its_replacement(old: str) -> None:
    module, _, name = old.partition(":")
    place, _, successor = (MODULES | NAMES)[old].partition(":")
    found = importlib.import_module(place)
    assert not successor or hasattr(found, successor)
    if name and module not in MODULES:
        # Drop the cached alias, so that the import warns again.
        vars(importlib.import_module(module)).pop(name, None)
    else:
        sys.modules.pop(module, None)
        # The parent package may have been renamed too, so import it first and ignore its warning.
        with warnings.catch_warnings(action="ignore"):
            importlib.import_module(module.rpartition(".")[0])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        exec(f"from {module} import {name}" if name else f"import {module}", {})
    said = [str(each.message) for each in caught]
    whole = MODULES[module] if module in MODULES else NAMES[old]
    warned = module if module in MODULES else old
    assert said == [f"{warned} has been renamed to {whole}".replace(":", ".")]
    assert caught[0].category is DeprecationWarning
    assert caught[0].filename == "<string>", "the line that has to change"


@pytest.mark.parametrize("name", ["print_verdict", "print_line", "TERMS", "COLOUR", "shown"])
def test_the_printing_helpers_of_release_0_3_can_be_imported(name: str) -> None:
    with warnings.catch_warnings(action="ignore"):
        assert hasattr(importlib.import_module("harness.cli.text"), name)


@pytest.mark.filterwarnings(OLD)
def test_patching_an_old_module_patches_its_replacement() -> None:
    current = importlib.import_module(MODULES["harness.versions"])
    original = current.versions
    with mock.patch("harness.versions.versions") as patched:
        assert current.versions is patched
    assert current.versions is original


def test_unknown_name_has_no_alias() -> None:
    with pytest.raises(ImportError, match="cannot import name 'Nowhere'"):
        exec("from harness.generators import Nowhere", {})


def test_deprecated_cli_name_warns_once(capsys: pytest.CaptureFixture[str]) -> None:
    current_name.cache_clear()
    for _ in range(2):
        assert current_name("harness.workloads", "transactions") == "rw-register"
        assert current_name("harness.targets", "targets.vanilla:Redis") == (
            "targets.replicated.vanilla:Redis"
        )
        assert current_name("harness.models", "transactions") == "transactions"
        assert current_name("harness.targets", "redis") == "redis"
        assert current_name("harness.targets", "mine.own:Database") == "mine.own:Database"
    assert capsys.readouterr().err.splitlines() == [
        "note: the workload transactions has been renamed to rw-register",
        "note: the target targets.vanilla:Redis has been renamed to "
        "targets.replicated.vanilla:Redis",
    ]


def written(*events: tuple[str, int, str, object]) -> History:
    """Return a history of the given (type, process, f, value) events."""
    return History(Op(i, i, *event) for i, event in enumerate(events))  # type: ignore[arg-type]


@pytest.mark.filterwarnings(OLD)
def test_a_program_that_checks_histories() -> None:
    from harness.checkers import linearizable
    from harness.checkers.linearizable import Budget

    stale = written(
        ("invoke", 0, "write", ["k", 1]),
        ("ok", 0, "write", ["k", 1]),
        ("invoke", 1, "read", ["k", None]),
        ("ok", 1, "read", ["k", None]),
    )
    budget = Budget(seconds=10)
    verdict = linearizable.check(stale, CasRegister(), independent=True, budget=budget)
    assert verdict.valid is False
    assert verdict.evidence["invalid_keys"] == 1
    writes = linearizable.check(
        stale, CasRegister(), independent=True, keep=lambda pair: pair.invoke.f == "write"
    )
    assert writes.valid is True


@pytest.mark.filterwarnings(OLD)
def test_the_seconds_of_an_old_budget_are_those_of_each_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from harness.checkers.linearizable import Budget, check

    now = [100.0]
    monkeypatch.setattr("harness.checkers.budget.time.monotonic", lambda: now[0])
    over = []
    monkeypatch.setattr(
        "harness.checkers.linearizability.check",
        lambda *_, budget, **others: over.append(budget.meter.over()),
    )
    budget = Budget(1000, 1 << 20, 5.0)
    assert isinstance(budget, Budget | None), "it is a class, also for annotations"
    assert (budget.configurations, budget.bytes, budget.seconds) == (1000, 1 << 20, 5.0)
    now[0] += 6
    assert budget.meter is not None
    assert budget.meter.over() == "time"
    check(History(), CasRegister(), budget=budget)
    assert over == [None]


@pytest.mark.filterwarnings(OLD)
def test_a_run_is_judged_without_its_workload(tmp_path: Path) -> None:
    from harness.judge import judge

    run = Run(tmp_path / "run")
    now = pipeline.run(Spec(target="redis-model", environment="simulated", time_limit_s=2), run)
    judged = pipeline.judge(run)
    assert judge(judged.recorded, run.read_record(), ["odd"]).claims == now.claims


@pytest.mark.filterwarnings(OLD)
def test_a_number_may_be_the_reply_of_a_script() -> None:
    from harness.workloads.register import number

    assert [number("12"), number(12), number(None)] == [12, 12, None]
    with pytest.raises(WrongReply):
        number("twelve")


@pytest.mark.filterwarnings(OLD)
def test_a_workload_and_a_target_of_the_first_release(tmp_path: Path) -> None:
    """The example workload and target use the import paths of the first release.

    They also lack the members that were added to the `Workload` and `Target` interfaces later.
    """
    from tests.extensions import first_release

    module = first_release.__name__
    words = ("run", "--env", "simulated", "--target", f"{module}:Model", "--workload",
             f"{module}:Numbers", "--nemesis", "partition,pause", "--seed", "1",
             "--time-limit", "5", "--results", str(tmp_path))  # fmt: skip
    assert run_command([*words]) == 0
    judged = pipeline.judge(Run(tmp_path / "latest"))
    assert judged.record.target.target == "own-model"
    claims = judged.results.claims
    assert {"linearizable", "growing", "demoted"} <= claims.keys()
    assert claims["copies"].valid is True
    assert claims["copies"].evidence["keys"] == 1
    assert "processes read growing numbers" in claims["growing"].why


@pytest.mark.filterwarnings(OLD)
def test_old_names_on_the_command_line_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    current_name.cache_clear()
    words = ("run", "--env", "simulated", "--time-limit", "3", "--results", str(tmp_path))
    old = ("--target", "targets.redis_model:RedisModel", "--workload", "transactions")
    assert run_command([*words, *old]) == 0
    assert (
        "note: the workload transactions has been renamed to rw-register" in capsys.readouterr().err
    )
    numbers = "tests.extensions.first_release:Numbers"
    assert run_command([*words, "--target", "redis-model", "--workload", numbers]) == 0


def test_a_workload_is_made_with_the_arguments_of_earlier_releases() -> None:
    made = make_workload(Spec(target="memorydb"), ["n1"], TargetInfo(target="memorydb", version=""))
    assert "log-audit" in made.claims()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_patch_of_a_renamed_class_in_a_moved_module_is_undone() -> None:
    current = importlib.import_module("harness.redis.bench.measure")
    original = current.SnapshotLatencies
    with mock.patch("harness.bench.measure.Spike") as patched:
        assert current.SnapshotLatencies is patched
    assert current.SnapshotLatencies is original
