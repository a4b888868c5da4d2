"""A pytest plugin that runs the harness as a test, and provides database fixtures.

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

import inspect
import json
import os
import subprocess
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, NoReturn

import pytest

if TYPE_CHECKING:
    from harness.testing.database import Database
    from harness.testing.warm_process import WarmProcess

MARKER = "harness"
TARGET_MARKER = "harness_target"
VERDICT_CODES = (0, 1, 2)  # the exit codes of a run that has a verdict
SHORT_RUN_REASONS = frozenset({"too-few-operations", "no-write-seen", "insufficient-evidence"})
# Up to release 0.7, a hunt marked a minimized run with `allow_unknown` and one of these comments.
OLD_MARKER_COMMENTS = (
    "the minimized run must not be invalid; it may be too short to be valid",
    "what shows the violation must not be invalid; alone it may prove nothing",
)
OLD_TEST_DOCSTRING = "A run that `harness hunt` has found."
UNCHANGED = "nothing shows that the server or its options have changed"
REGENERATE = (
    "To regenerate the test, find the failure again with `harness hunt`, or with other seeds of "
    "`harness run` and then `harness shrink`, on the server that had it"
)
# The running databases of the module and session fixtures, by the fixture's name.
SHARED_DATABASES: pytest.StashKey[dict[str, Database]] = pytest.StashKey()
WARM_PROCESS: pytest.StashKey[WarmProcess] = pytest.StashKey()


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
        "fixture `harness_database` or `harness_module_database` starts",
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Collect the regression tests of `harness shrink` only if the user names their folder."""
    if collection_path.parent != config.rootpath / str(config.getini("harness_results")):
        return None
    folder = collection_path.resolve()  # `latest` is a link to a run
    return folder.match("*-shrunk") or folder.match("*-shrunk/*") or None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Run the harness once for each `harness` marker, before the body of the test.

    A test without markers uses the markers of its class or module.
    """
    marked = (
        [marker for marker in node.own_markers if marker.name == MARKER]
        for node in reversed(item.listchain())
    )
    markers = next(filter(None, marked), [])
    # Skip only after all runs, because a later run may fail.
    reasons = [_run_harness(item, _marker_options(marker)) for marker in markers]
    if reason := next(filter(None, reasons), ""):
        pytest.skip(f"{item.name}: {reason}. {REGENERATE}.")


def _marker_options(marker: pytest.Mark | None) -> Mapping[str, Any]:
    if marker is None:
        return {}
    if marker.args:
        pytest.fail(f"{marker.name} takes only keyword arguments, such as target=…", pytrace=False)
    return marker.kwargs


def _run_harness(item: pytest.Item, options: Mapping[str, Any]) -> str:
    """Run the harness, and fail the test if the run fails.

    Returns why the run of a regression test is no evidence of a fix; empty if the test may pass.
    """
    config = item.config
    results = config.rootpath / str(config.getini("harness_results"))
    search_path = _load_harness_module("inputs/search_path.py")
    options, env = dict(options), search_path.with_users_path()
    regression = options.pop("regression", None)
    if regression and "run" in regression and "binary" in options:
        options["binary"] = _original_binary(item.path.parent, regression["run"], options["binary"])
    # Pass the password in the environment, because all local users can see arguments.
    if options.get("password") is not None:
        env["HARNESS_PASSWORD"] = str(options.pop("password"))
    as_json = json.dumps(options, default=lambda v: dict(v) if isinstance(v, Mapping) else str(v))
    args = search_path.python_command("harness.testing.marker", as_json, "--results", str(results))
    args.append("--json")
    is_simulated = options.get("env", options.get("environment")) == "simulated"
    forked = _run_in_fork(config, args, env) if is_simulated else None
    process = forked or _run_in_new_process(config, args, env)
    runs: list[Mapping[str, Any]] = [json.loads(line) for line in process.stdout.splitlines()]
    runs = [run for run in runs if "report" in run]  # only a run with a report has a verdict
    for run in runs:
        # pytest writes the user properties to its JUnit XML file.
        item.user_properties.append(("harness_report", run["report"]))
        if application := run.get("application"):
            item.user_properties.append(("harness_application", application["result"]))
            if run["exit_code"] == 0 and application["result"] in ("failed", "unknown"):
                item.warn(pytest.PytestWarning(f"{application['headline']} (see {run['report']})"))
    if regression and runs and process.returncode in VERDICT_CODES:
        has_changed = partial(
            _has_server_changed, regression.get("fingerprint"), runs[0], config.rootpath, env
        )
        reasons = [
            _check_regression(
                run,
                regression,
                has_changed=has_changed,
                is_simulated=is_simulated,
                allow_unknown=bool(options.get("allow_unknown")),
            )
            for run in runs
        ]
        return next(filter(None, reasons), "")
    if process.returncode == 0:
        is_old = runs and _is_old_minimized_run(item, options)
        return _check_old_regression(runs[0], item.name) if is_old else ""
    failures = [_describe_failure(run) for run in runs if run["exit_code"] != 0]
    why = (
        "\n\n".join(failures) or process.stderr.strip() or "`harness run` failed without any output"
    )
    pytest.fail(why, pytrace=False)


def _run_in_fork(
    config: pytest.Config, args: list[str], env: Mapping[str, str]
) -> subprocess.CompletedProcess[str] | None:
    """Run a command in a fork of this pytest process's warm process; None if that is impossible."""
    warm = _load_harness_module("testing/warm_process.py")
    if not warm.can_fork():
        return None
    if WARM_PROCESS not in config.stash:
        search_path = _load_harness_module("inputs/search_path.py")
        command = search_path.python_command("harness.testing.warm_server")
        config.stash[WARM_PROCESS] = warm.WarmProcess(command)
        config.add_cleanup(config.stash[WARM_PROCESS].close)
    requests = config.stash[WARM_PROCESS].connect(env)
    process: subprocess.CompletedProcess[str] | None = warm.run_forked(
        requests, args, config.rootpath, env
    )
    return process


def _run_in_new_process(
    config: pytest.Config, args: list[str], env: Mapping[str, str]
) -> subprocess.CompletedProcess[str]:
    with _load_harness_module("lifeline.py").Lifeline() as lifeline:
        return subprocess.run(
            args,
            cwd=config.rootpath,
            capture_output=True,
            text=True,
            check=False,
            env=lifeline.environment(env),
            pass_fds=[lifeline.descriptor],
        )


def _original_binary(folder: Path, run: str, binary: object) -> object:
    """Return the path that a server's name had in a run, if this machine has that file.

    A file that arrived with the run or with the test in `folder` does not count.
    """
    received = _load_harness_module("campaigns/received_folder.py")
    with suppress(OSError, ValueError, LookupError):
        path = Path(json.loads((folder / run / "test.json").read_bytes())["spec"]["binary"] or "")
        folders = folder, received.received_folder(folder / run)
        is_received = any(received.is_inside(path, each) for each in folders)
        if path.name == binary and path.is_file() and not is_received:
            return path.absolute()
    return binary


def _has_server_changed(
    original: Mapping[str, Any] | None, run: Mapping[str, Any], cwd: Path, env: Mapping[str, str]
) -> bool:
    """Return whether a run's server or its options demonstrably differ from the original's."""
    if original is None:  # a test of release 0.8
        return False
    command = _load_harness_module("inputs/search_path.py").python_command(
        "harness.campaigns.server_fingerprint", str(Path(run["report"]).parent)
    )
    process = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    if process.returncode != 0:
        return False
    return _fingerprints_differ(original, json.loads(process.stdout))


def _fingerprints_differ(original: Mapping[str, Any], found: Mapping[str, Any]) -> bool:
    """Compare the options, and the most specific hash that both fingerprints have."""
    if original["options"] != found["options"]:
        return True
    for key in ("program", "sha256"):
        if original.get(key) and found.get(key):
            return bool(original[key] != found[key])
    return False


def _check_regression(
    run: Mapping[str, Any],
    regression: Mapping[str, Any],
    *,
    has_changed: Callable[[], bool],
    is_simulated: bool,
    allow_unknown: bool,
) -> str:
    """Fail the test if its violation recurs or was not tested; else return any reason to skip it.

    Other results do not count: a minimized run may be too short to be valid, and a target may fail
    other checks by design.

    Args:
        has_changed: Compares the server with the test's fingerprint, which takes a process.
    """

    def fail(problem: str) -> NoReturn:
        pytest.fail(f"{problem}\n{_describe_failure(run)}", pytrace=False)

    name, violation = regression["check"], regression["violation"]
    found = (*run["violations"], *run["gate_violations"])
    if any((each["claim"], each["id"]) == (name, violation) for each in found):
        fail(f"the violation {violation} of the check {name} still occurs")
    check = run["claims"].get(name, {"verdict": "unknown", "why": "it did not run"})
    is_unknown = check["verdict"] == "unknown"
    is_changed = regression.get("server") not in (None, run["server"]) or has_changed()
    is_accepted = is_changed or (is_unknown and allow_unknown)
    # A simulation is deterministic, so only the harness or the schedule can have changed.
    if "fingerprint" in regression and is_simulated and not is_accepted:
        return f"the violation {violation} vanished, although {UNCHANGED}"
    faults = (run["tested"] or {}).get("faults", {})
    for kind in regression.get("faults", ()):
        if not faults.get(kind, {}).get("effective"):
            fail(f"the fault {kind} had no effect, so the run does not test the failure")
    if not is_unknown:
        return ""
    if not is_accepted:
        return f"the check {name} is unknown ({check['why']}), and {UNCHANGED}"
    # Once the bug is fixed, the only write of a minimized run may never be acknowledged.
    if not SHORT_RUN_REASONS.issuperset(check.get("reasons", ["not-run"])):
        fail(f"the check {name} is unknown on {run['server']}: {check['why']}")
    return ""


def _is_old_minimized_run(item: pytest.Item, options: Mapping[str, Any]) -> bool:
    """Return whether a hunt up to release 0.7, and not the user, wrote `allow_unknown`."""
    is_minimized = options.get("allow_unknown") and options.get("plan")
    if not is_minimized or not isinstance(item, pytest.Function):
        return False
    if item.name == item.path.stem and OLD_TEST_DOCSTRING in (item.module.__doc__ or ""):
        return True
    with suppress(OSError, TypeError):  # the function has no source file
        return any(each in inspect.getsource(item.function) for each in OLD_MARKER_COMMENTS)
    return False


def _check_old_regression(run: Mapping[str, Any], test: str) -> str:
    """Return any reason to skip a test of a release up to 0.7, whose name begins with its check."""
    names = [n for n in run["claims"] if f"{test}_".startswith(f"test_{n.replace('-', '_')}_")]
    name = max(names, key=len, default="")
    result, subject = (run["claims"][name], f"check {name}") if name else (run, "minimized run")
    if result["verdict"] != "unknown":
        return ""
    return f"the {subject} is unknown ({result['why']}), and {UNCHANGED}"


def _describe_failure(run: Mapping[str, Any]) -> str:
    """Return the summary of a run, given its line of JSON."""
    lines = [f"{run['outcome']}: {run['headline']}", *(f"  {step}" for step in run["story"])]
    lines.append(f"reason  {run['why']}")
    lines += [f"result  {each['label']}: {each['text']}" for each in run["principal"]]
    lines += [f"limit   {each}" for each in run["untested"]]
    if step := run["next"]:
        lines.append(f"next    {step['text']} {step['command']}".rstrip())
    return "\n".join([*lines, f"report  {run['report']}", f"again   {run['again']}"])


@cache
def _load_harness_module(path: str) -> ModuleType:
    """Load a file of the package `harness` without importing the package, which may be shadowed."""
    file = Path(__file__).resolve().parents[1] / "harness" / path
    spec = spec_from_file_location(f"{__name__}.{file.stem}", file)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def harness_database(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Database]:
    """Start a database into which the test can inject faults. The default target is redis; use the
    marker `harness_target(target=…, nodes=…, option=…)` to change it. The marker's arguments are
    options of `harness run`, or fields of `harness.spec.Spec`."""
    options = _marker_options(request.node.get_closest_marker(TARGET_MARKER))
    with _running_database("harness_database", options, tmp_path) as database:
        yield database


@pytest.fixture(scope="module")
def harness_module_database(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Database]:
    """Like `harness_database`, but shared by the tests of a module. Faults are healed between
    tests, and data is retained. Configure it with `pytestmark = pytest.mark.harness_target(…)`."""
    options = _marker_options(request.node.get_closest_marker(TARGET_MARKER))
    yield from _shared_database(request, options, tmp_path_factory)


@pytest.fixture(scope="session")
def harness_session_target() -> Mapping[str, Any]:
    """The options of `harness_session_database`. Override this fixture in conftest.py, and return
    the arguments of the marker `harness_target` as a dictionary."""
    return {}


@pytest.fixture(scope="session")
def harness_session_database(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    harness_session_target: Mapping[str, Any],
) -> Iterator[Database]:
    """Like `harness_database`, but shared by all tests of a pytest process. Faults are healed
    between tests, and data is retained. Configure it with the fixture `harness_session_target`."""
    yield from _shared_database(request, harness_session_target, tmp_path_factory)


def _shared_database(
    request: pytest.FixtureRequest, options: Mapping[str, Any], folders: pytest.TempPathFactory
) -> Iterator[Database]:
    """Yield a database that `pytest_runtest_setup` heals. Each xdist worker starts its own."""
    name = str(request.fixturename)
    shared = request.config.stash.setdefault(SHARED_DATABASES, {})
    with _running_database(name, options, folders.mktemp(name)) as database:
        # Reading the variables makes the endpoint follow the primary. Do that from the start, so
        # that a failover has the same effect in whichever order the tests run.
        _ = database.variables
        shared[name] = database
        try:
            yield database
        finally:
            del shared[name]


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Heal the faults that earlier tests left in the shared databases."""
    used = getattr(item, "fixturenames", ())
    _reject_ignored_marker(item, used)
    for name, database in item.config.stash.get(SHARED_DATABASES, {}).items():
        from harness.errors import HarnessError

        try:
            database.heal()
            # A blocking command on a dead connection would consume the next test's data.
            database.reset_dead_connections()
        except HarnessError as e:
            if name in used:  # tests without this database can still run
                why = f"{name} is unusable after an earlier test: {e}"
                raise pytest.fail.Exception(why, pytrace=False) from None


def _reject_ignored_marker(item: pytest.Item, fixtures: Collection[str]) -> None:
    """Fail a test whose `harness_target` marker cannot apply to its shared database."""
    node, _ = next(item.iter_markers_with_node(TARGET_MARKER), (None, None))
    if node is None or "harness_database" in fixtures:
        return
    if "harness_module_database" in fixtures:
        if isinstance(node, pytest.Module):
            return
        why = "harness_module_database takes its options from the module: use `pytestmark`"
    elif "harness_session_database" in fixtures:
        why = "harness_session_database takes its options from the fixture harness_session_target"
    else:
        return
    pytest.fail(f"this test's {TARGET_MARKER} marker has no effect: {why}", pytrace=False)


@contextmanager
def _running_database(fixture: str, options: Mapping[str, Any], folder: Path) -> Iterator[Database]:
    """Run the database of a fixture. Fails the test if the database cannot start."""
    search_path = _load_harness_module("inputs/search_path.py")
    found = find_spec("harness")
    # Do not import a user's `harness.py`: it may be a script that exits pytest.
    if found is not None and not search_path.is_installed(found.origin or ""):
        pytest.fail(f"{fixture}: {search_path.name_conflict_advice('harness')}", pytrace=False)
    try:
        from harness.errors import HarnessError
        from harness.testing.database import Database, spec_from_options
    except ImportError as e:
        why = search_path.name_conflict_advice(e.name or "harness") or e
        raise pytest.fail.Exception(f"{fixture}: {why}", pytrace=False) from None

    with ExitStack() as stack:
        try:
            spec, password = spec_from_options(
                {"password": os.environ.get("HARNESS_PASSWORD"), **options}
            )
            database = Database(spec, folder / "harness", password=password)
            running = stack.enter_context(database)
        except HarnessError as e:
            raise pytest.fail.Exception(f"harness_target: {e}", pytrace=False) from None
        yield running
