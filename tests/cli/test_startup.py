"""Short commands must not import slow modules. `benchmarks/startup.py` measures their CPU time."""

import itertools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from redis.crc import key_slot

from harness.checkers import consistency, convergence, isolation, model_names
from harness.checkers.isolation.levels import DATA
from harness.topology import slot_of
from targets.memorydb_py.deployment import SERVER_IMPORTS

pytestmark = pytest.mark.system

LIST_MODULES_AT_EXIT = (
    "import atexit, sys, harness.__main__ as m; "
    "atexit.register(lambda: print(*sys.modules)); m.main()"
)
UNUSED_BY_CHECK = {
    "asyncio", "importlib.metadata", "logging", "networkx", "numpy", "redis", "tomllib",
    "harness.checkers.consistency", "harness.checkers.convergence", "harness.history.events",
    "harness.judging", "harness.spec", "harness.violations", "harness.formats.edn",
    "harness.formats.events", "harness.checkers.isolation.analysis", "json", "traceback",
}  # fmt: skip
UNUSED_BY_LIST = {"aetcd", "docker", "networkx", "paramiko", "psycopg"}


def imported_by(*arguments: str) -> set[str]:
    command = [sys.executable, "-c", LIST_MODULES_AT_EXIT, *arguments]
    # `make coverage` would import modules of its own.
    env = {name: value for name, value in os.environ.items() if not name.startswith("COVERAGE_")}
    done = subprocess.run(command, capture_output=True, text=True, check=True, env=env)
    assert "nanobind" not in done.stderr  # it can report the objects that remain at exit as leaks
    return set(done.stdout.splitlines()[-1].split())


@pytest.mark.parametrize(
    ("model", "operations", "used", "unused"),
    [
        ("register", [("write", 1), ("read", 1)], "linearizability", "isolation"),
        (
            "causal",
            [("txn", [["w", "x", 1]]), ("txn", [["r", "x", 1]])],
            "isolation",
            "linearizability",
        ),
    ],
)
def test_check_imports_only_the_selected_checker(
    tmp_path: Path, model: str, operations: list[tuple[str, Any]], used: str, unused: str
) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text(
        "".join(
            json.dumps({"process": 0, "type": kind, "f": f, "value": value}) + "\n"
            for f, value in operations
            for kind in ("invoke", "ok")
        )
    )
    modules = imported_by("check", "--model", model, str(file), str(file))
    assert f"harness.checkers.{used}" in modules
    assert modules & {*UNUSED_BY_CHECK, f"harness.checkers.{unused}"} == set()


def test_the_help_of_run_imports_nothing_that_runs_a_database() -> None:
    assert imported_by("run", "--help") & {"asyncio", "harness.pipeline", "jinja2"} == set()


def test_list_imports_no_optional_library() -> None:
    assert imported_by("list") & UNUSED_BY_LIST == set()


@pytest.mark.parametrize(
    ("role", "unused"), [("az", {"redis", "targets.engine.execution"}), ("node", {"redis"})]
)
def test_a_server_of_the_reference_imports_only_its_role(role: str, unused: set[str]) -> None:
    code = "import sys, targets.memorydb_py.__main__ as m; m.parse_arguments(); print(*sys.modules)"
    # Parsing the arguments opens no connection.
    arguments = [role, "--name", "a", "--listen", "127.0.0.1:1", "--az", "a=127.0.0.1:1"]
    modules = set(
        subprocess.check_output([sys.executable, "-c", code, *arguments], text=True).split()
    )
    assert modules & {*unused, "targets.memorydb_py.bugs"} == set()


def test_the_guard_does_not_import_asyncio() -> None:
    code = "import sys, harness.environments.guard; print(*sys.modules)"
    assert "asyncio" not in subprocess.check_output([sys.executable, "-c", code], text=True).split()


def test_the_fork_server_imports_the_code_of_every_role() -> None:
    code = (
        f"import sys, {', '.join(name for name in SERVER_IMPORTS if name != 'uvloop')}; "
        "before = set(sys.modules); import targets.memorydb_py.__main__ as m; "
        "m.parse_arguments(); print(*set(sys.modules) - before)"
    )
    arguments = ["node", "--name", "a", "--listen", "127.0.0.1:1", "--az", "a=127.0.0.1:1"]
    late = subprocess.check_output([sys.executable, "-c", code, *arguments], text=True).split()
    assert [name for name in late if name.startswith("targets")] == ["targets.memorydb_py.__main__"]


def test_the_reference_computes_the_same_slots_as_redis_py() -> None:
    for length in range(7):
        for key in map(bytes, itertools.product(b"{}a\xff", repeat=length)):
            assert slot_of(key) == key_slot(key), key


def test_the_model_names_match_the_checkers() -> None:
    assert tuple(isolation.LEVELS) == model_names.ISOLATION_LEVELS
    ordered = {name for name, level in isolation.LEVELS.items() if level.kinds & ~DATA}
    assert isolation.LEVELS.keys() - ordered == {*model_names.UNORDERED_LEVELS}
    assert tuple(consistency.MODELS) == model_names.CONSISTENCY_MODELS
    assert tuple(convergence.MODELS) == model_names.CONVERGENT_MODELS
