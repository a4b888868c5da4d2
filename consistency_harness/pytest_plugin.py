"""A pytest plugin that runs the harness as a test, and provides a database fixture.

    @pytest.mark.harness(target="valkey", workload="set", nemesis="kill", time_limit=10)
    def test_nothing_is_lost(): ...

    def test_my_client_follows_a_failover(harness_database):
        with harness_database.fault("failover"):
            ...

Once the harness is installed, pytest loads this plugin in every session. The plugin therefore
imports the package `harness` only when a test needs it, because one of the user's modules may have
the same name.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from harness.testing.database import Database

MARKER = "harness"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini(
        "harness_results",
        "folder in which tests marked with @pytest.mark.harness store their results",
        default="results",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        f"{MARKER}(target=…, workload=…, nemesis=…, …): call `harness run` with these options "
        "before the test body, and fail the test if the run fails",
    )
    config.addinivalue_line(
        "markers",
        "harness_target(target=…, nodes=…, …): configure the database that the "
        "`harness_database` fixture starts",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Run the harness once for each `harness` marker, before the body of the test.

    A test without markers uses the markers of its class or module.
    """
    marked = (
        [marker for marker in node.own_markers if marker.name == MARKER]
        for node in reversed(item.listchain())
    )
    for marker in next(filter(None, marked), []):
        _run_harness(item, _marker_options(marker))


def _marker_options(marker: pytest.Mark | None) -> Mapping[str, Any]:
    if marker is None:
        return {}
    if marker.args:
        pytest.fail(f"{marker.name} takes only keyword arguments, such as target=…", pytrace=False)
    return marker.kwargs


def _run_harness(item: pytest.Item, options: Mapping[str, Any]) -> None:
    config = item.config
    results = config.rootpath / str(config.getini("harness_results"))
    search_path = _load_search_path_module()
    options, env = dict(options), search_path.with_users_path()
    # Pass the password in the environment, because all local users can see arguments.
    if options.get("password") is not None:
        env["HARNESS_PASSWORD"] = str(options.pop("password"))
    args = [
        *search_path.python_command("harness", "run", "--results", str(results)),
        *_options_to_args(options),
    ]
    process = subprocess.run(
        [*args, "--json"], cwd=config.rootpath, capture_output=True, text=True, check=False,
        env=env,
    )  # fmt: skip
    runs: list[Mapping[str, Any]] = [json.loads(line) for line in process.stdout.splitlines()]
    runs = [run for run in runs if "report" in run]  # only a run with a report has a verdict
    for run in runs:
        # pytest writes the user properties to its JUnit XML file.
        item.user_properties.append(("harness_report", run["report"]))
    if process.returncode == 0:
        return
    failures = [
        f"{run['verdict']}: {run['why']}\nreport  {run['report']}\nagain   {run['again']}"
        for run in runs
        if run["exit_code"] != 0
    ]
    why = (
        "\n\n".join(failures) or process.stderr.strip() or "`harness run` failed without any output"
    )
    pytest.fail(why, pytrace=False)


def _load_search_path_module() -> ModuleType:
    """Load `harness.inputs.search_path` without importing `harness`, which may be shadowed."""
    file = Path(__file__).resolve().parents[1] / "harness" / "inputs" / "search_path.py"
    spec = spec_from_file_location(f"{__name__}.search_path", file)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _options_to_args(options: Mapping[str, Any]) -> list[str]:
    """Convert marker options to command-line arguments.

    `True` becomes a flag, and `False` and None are omitted. A list repeats the option, a mapping
    becomes `name=value` pairs, and a tuple in a list supplies several arguments to one option.
    """
    args: list[str] = []
    for name, value in options.items():
        flag = f"--{name.replace('_', '-')}"
        if isinstance(value, Mapping):
            value = [f"{key}={each}" for key, each in value.items()]
        for each in value if isinstance(value, list | tuple) else [value]:
            if each is not None and each is not False:
                values = each if isinstance(each, tuple) else [each]
                args += [flag] if each is True else [flag, *map(str, values)]
    return args


@pytest.fixture
def harness_database(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Database]:
    """Start a database into which the test can inject faults. The default target is redis; use the
    marker `harness_target(target=…, nodes=…, option=…)` to change it. The marker's arguments are
    options of `harness run`, or fields of `harness.spec.Spec`."""
    search_path = _load_search_path_module()
    found = find_spec("harness")
    # Do not import a user's `harness.py`: it may be a script that exits pytest.
    if found is not None and not search_path.is_installed(found.origin or ""):
        pytest.fail(
            f"harness_database: {search_path.name_conflict_advice('harness')}", pytrace=False
        )
    try:
        from harness.errors import HarnessError
        from harness.testing.database import Database
        from harness.testing.options import spec_from_options
    except ImportError as e:
        why = search_path.name_conflict_advice(e.name or "harness") or e
        raise pytest.fail.Exception(f"harness_database: {why}", pytrace=False) from None

    options = _marker_options(request.node.get_closest_marker("harness_target"))
    with ExitStack() as stack:
        try:
            spec, password = spec_from_options(
                {"password": os.environ.get("HARNESS_PASSWORD"), **options}
            )
            database = Database(spec, tmp_path / "harness", password=password)
            running = stack.enter_context(database)
        except HarnessError as e:
            raise pytest.fail.Exception(f"harness_target: {e}", pytrace=False) from None
        yield running
