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
from harness.running.resolution.resolving import make_workload
from harness.spec import Spec

OLD = "ignore:.* has been renamed to :DeprecationWarning"


@pytest.mark.parametrize("old", ENTRY_POINTS)
def test_old_cli_name_maps_to_a_registered_name(old: str) -> None:
    group, _, name = old.partition("/")
    assert name not in names(group)
    assert ENTRY_POINTS[old] in names(group)


@pytest.mark.slow
def test_old_import_warns_once_and_names_its_replacement() -> None:
    for old in [*MODULES, *NAMES]:
        check_old_import(old)


def check_old_import(old: str) -> None:
    module, _, name = old.partition(":")
    new_module, _, successor = (MODULES | NAMES)[old].partition(":")
    imported = importlib.import_module(new_module)
    assert not successor or hasattr(imported, successor), old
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
    messages = [str(each.message) for each in caught]
    replacement = MODULES[module] if module in MODULES else NAMES[old]
    deprecated = module if module in MODULES else old
    assert messages == [f"{deprecated} has been renamed to {replacement}".replace(":", ".")]
    assert caught[0].category is DeprecationWarning, old
    assert caught[0].filename == "<string>", f"{old}: the warning must point to the importing line"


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


def history_of(*events: tuple[str, int, str, object]) -> History:
    """Return a history of the given (type, process, f, value) events."""
    return History(Op(i, i, *event) for i, event in enumerate(events))  # type: ignore[arg-type]


@pytest.mark.filterwarnings(OLD)
def test_old_linearizability_api_checks_histories() -> None:
    from harness.checkers import linearizable
    from harness.checkers.linearizable import Budget

    stale = history_of(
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
def test_time_limit_of_an_old_budget_restarts_for_each_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from harness.checkers.linearizable import Budget, check

    now = [100.0]
    monkeypatch.setattr("harness.checkers.budget.time.monotonic", lambda: now[0])
    exceeded_limits = []
    monkeypatch.setattr(
        "harness.checkers.linearizability.check",
        lambda *_, budget, **others: exceeded_limits.append(budget.meter.over()),
    )
    budget = Budget(1000, 1 << 20, 5.0)
    assert isinstance(budget, Budget | None), "Budget must be a class, usable in annotations"
    assert (budget.configurations, budget.bytes, budget.seconds) == (1000, 1 << 20, 5.0)
    now[0] += 6
    assert budget.meter is not None
    assert budget.meter.over() == "time"
    check(History(), CasRegister(), budget=budget)
    assert exceeded_limits == [None]


@pytest.mark.system
@pytest.mark.filterwarnings(OLD)
def test_old_judge_function_checks_a_run_without_its_workload(tmp_path: Path) -> None:
    from harness.judge import judge

    run = Run(tmp_path / "run")
    results = pipeline.run(Spec(target="redis-model", environment="simulated", time_limit_s=2), run)
    checked = pipeline.judge(run)
    assert judge(checked.recorded, run.read_record(), ["odd"]).claims == results.claims


@pytest.mark.filterwarnings(OLD)
def test_old_number_parser_accepts_integer_replies_of_scripts() -> None:
    from harness.workloads.register import number

    assert [number("12"), number(12), number(None)] == [12, 12, None]
    with pytest.raises(WrongReply):
        number("twelve")


@pytest.mark.system
@pytest.mark.filterwarnings(OLD)
def test_workload_and_target_of_the_first_release_still_run(tmp_path: Path) -> None:
    """The example workload and target use the import paths of the first release.

    They also lack the members that were added to the `Workload` and `Target` interfaces later.
    """
    from tests.extensions import first_release

    module = first_release.__name__
    arguments = (
        "run",
        "--env",
        "simulated",
        "--target",
        f"{module}:Model",
        "--workload",
        f"{module}:Numbers",
        "--nemesis",
        "partition,pause",
        "--seed",
        "1",
        "--time-limit",
        "5",
        "--results",
        str(tmp_path),
    )
    assert run_command([*arguments]) == 0
    checked = pipeline.judge(Run(tmp_path / "latest"))
    assert checked.record.target.target == "own-model"
    claims = checked.results.claims
    assert {"linearizable", "growing", "demoted"} <= claims.keys()
    assert claims["copies"].valid is True
    assert claims["copies"].evidence["keys"] == 1
    assert "processes read growing numbers" in claims["growing"].why


@pytest.mark.system
@pytest.mark.filterwarnings(OLD)
def test_run_command_accepts_old_target_and_workload_names(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    current_name.cache_clear()
    arguments = ("run", "--env", "simulated", "--time-limit", "3", "--results", str(tmp_path))
    old = ("--target", "targets.redis_model:RedisModel", "--workload", "transactions")
    assert run_command([*arguments, *old]) == 0
    assert (
        "note: the workload transactions has been renamed to rw-register" in capsys.readouterr().err
    )
    numbers = "tests.extensions.first_release:Numbers"
    assert run_command([*arguments, "--target", "redis-model", "--workload", numbers]) == 0


def test_make_workload_accepts_the_arguments_of_earlier_releases() -> None:
    workload = make_workload(
        Spec(target="memorydb"), ["n1"], TargetInfo(target="memorydb", version="")
    )
    assert "log-audit" in workload.claims()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_patch_of_a_renamed_class_in_a_moved_module_is_undone() -> None:
    current = importlib.import_module("harness.redis.bench.measure")
    original = current.SnapshotLatencies
    with mock.patch("harness.bench.measure.Spike") as patched:
        assert current.SnapshotLatencies is patched
    assert current.SnapshotLatencies is original
