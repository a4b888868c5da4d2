"""A pytest plugin that keeps clusters, servers and `harness` processes out of `make test`.

A test without a marker belongs to `make test`, so that tier would grow with every feature. Such a
test therefore fails as soon as it starts something expensive, and the message names the marker to
add. The guards wrap the functions through which every cluster and process starts, so no helper can
forget them. Only the tests in `END_TO_END` are exempt.

A unit test also never sees the machine's servers, so it has the same result on every machine. In
place of Redis and Valkey, it finds stubs that only print a version.

PYTEST_DONT_REWRITE, because conftest.py imports this module before it is registered.
"""

import functools
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.campaigns import workers
from harness.environments.processes import ProcessManager
from harness.redis import binaries
from harness.running.execution.runner import Runner
from harness.simulation.world import World

TESTS = Path(__file__).resolve().parents[1]
END_TO_END = TESTS / "test_end_to_end.py"
STUBS = TESTS / "support" / "stubs"
MAY_START_CLUSTERS = {"system", "real", "build", "soak"}
INSTALLED_PROGRAM = re.compile(
    r"(redis|valkey)-\w+|etcd(ctl)?|postgres|initdb|psql|kvrocks|nutcracker|haproxy|dockerd?|sshd"
    r"|chromium|chromedriver|node|npm"
)
OWN_MODULE = re.compile(r"harness|targets\..*")
MACHINE_FOLDERS = {*os.get_exec_path(), "/usr/sbin", "/sbin"}

_which = shutil.which
_unit_test = None  # the running test, if it is a unit test
_violations = []


def forbid_in_unit_tests(action, marker):
    """Fail the running test if it is a unit test."""
    if _unit_test is not None:
        _violations.append(f"a unit test must not {action}: add @pytest.mark.{marker}")
        pytest.fail(_violations[-1])


def _check_run(runner, parts, *_, **__):
    forbid_in_unit_tests("execute a run", "system" if parts.env.simulated else "real")


def _check_simulated_process(world, name, machine, *_, **__):
    # The simulator's own unit tests need two machines for a connection.
    if TESTS / "simulation" not in _unit_test.path.parents and any(
        other.processes for other in world.machines.values() if other is not machine
    ):
        forbid_in_unit_tests("start a simulated cluster", "system")


def _check_node(*_, **__):
    forbid_in_unit_tests("start a node", "real")


def _check_process(popen, args, *_, executable=None, **__):
    arguments = os.fsdecode(args).split() if isinstance(args, str | bytes | Path) else args
    program, *rest = map(os.fsdecode, arguments)
    program = executable or program
    name = Path(program).name
    module = rest[rest.index("-m") + 1] if "-m" in rest[:-1] else ""
    calls_command = "-c" in rest and any("run_command(" in each for each in rest)
    if name == "harness" or calls_command or OWN_MODULE.fullmatch(module):
        forbid_in_unit_tests(f"start {module or 'harness'} as a process", "system")
    # A test may write a script that imitates a server's --version.
    is_imitation = Path(program).parent == STUBS or (program != name and rest == ["--version"])
    if INSTALLED_PROGRAM.fullmatch(name) and not is_imitation:
        forbid_in_unit_tests(f"start {name}", "real")


def _check_campaign_worker(*_, **__):
    forbid_in_unit_tests("start a worker process for runs", "system")


_GUARDS = (
    (Runner, "__init__", _check_run),
    (World, "start", _check_simulated_process),
    (ProcessManager, "start", _check_node),
    (subprocess.Popen, "__init__", _check_process),
    (workers._Worker, "__init__", _check_campaign_worker),
)


def _guarded(function, check):
    @functools.wraps(function)
    def call(*arguments, **options):
        check(*arguments, **options)
        return function(*arguments, **options)

    return call


def _which_without_servers(*arguments, **options):
    found = _which(*arguments, **options)
    folder, name = os.path.split(found or "")
    return None if folder in MACHINE_FOLDERS and INSTALLED_PROGRAM.fullmatch(name) else found


def _stub_servers(product):
    return [STUBS / f"{each}-server" for each in dict.fromkeys((product, "valkey"))]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Guard a unit test together with its fixtures, whatever their scope."""
    global _unit_test
    if item.path == END_TO_END or MAY_START_CLUSTERS & {m.name for m in item.iter_markers()}:
        return (yield)
    with pytest.MonkeyPatch.context() as patch:
        for owner, name, check in _GUARDS:
            patch.setattr(owner, name, _guarded(getattr(owner, name), check))
        patch.setattr(binaries, "installed_servers", _stub_servers)
        patch.setattr(shutil, "which", _which_without_servers)
        _unit_test = item
        try:
            return (yield)
        finally:
            _unit_test = None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Report a violation even if the code under test has caught its exception."""
    report = yield
    if _violations:
        report.outcome, report.longrepr = "failed", _violations[0]
        _violations.clear()
    return report
