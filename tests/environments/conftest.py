"""Fixtures for environment tests: Docker, SSH hosts and Kubernetes in network namespaces."""

import contextlib
import io
import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.environments import shell
from harness.errors import UsageError
from harness.running.execution import driving
from tests.conftest import skip_unless_available
from tests.environments import whole_plan
from tests.support import hosts
from tests.support.conditions import PROGRESS
from tests.support.environments.deployments import KUBERNETES, Deployment
from tests.support.environments.deployments import deployment as deployment
from tests.support.environments.replicated_redis import servers as servers
from tests.support.environments.ssh_services import services as services
from tests.support.kubernetes.cluster import Cluster, Namespace, kubernetes_cluster
from tests.support.runs.warm import run_warm

SHORT_WAITS = "-P", str(Path(__file__).with_name("short_waits.py"))
# For containers whose servers are known to be ready. The harness would wait 25 s for a server in
# every new container, including an application's.
NO_STARTUP_WAIT = *SHORT_WAITS, "harness.environments.members.STARTUP_TIMEOUT_S=0"
WHOLE_PLAN = str(Path(__file__).with_name("whole_plan.py"))


@dataclass
class RunResult:
    """The outcome of a harness command.

    Attributes:
        folder: The folder of the run, or None if the command printed no report path.
        results: The parsed results.json; empty if `folder` is None.
    """

    code: int
    out: str
    err: str
    folder: Path | None = None
    results: dict = field(default_factory=dict)

    def error_lines(self) -> list[str]:
        """Return the lines of stderr, except for the progress lines that a slow start prints."""
        return [line for line in self.err.splitlines() if not PROGRESS.match(line)]

    def reasons(self) -> set[str]:
        """Return the reason codes of all checks."""
        checks = self.results["claims"].values()
        return {reason for check in checks for reason in check.get("reasons", ())}

    def effects(self, fault: str) -> int:
        """Return how many injections of the fault had an effect."""
        counts = self.results["claims"]["coverage"]["evidence"]["faults"]
        return counts.get(fault, {}).get("effective", 0)


def harness(
    folder: Path,
    *options: str,
    prefix: Sequence[str] = (),
    env: dict[str, str] | None = None,
    command: str = "run",
    timeout: float = 250,
    program: Sequence[str] = (),
) -> RunResult:
    """Run a harness command in a subprocess, with its results stored below `folder`.

    Args:
        prefix: A command that wraps the subprocess, e.g. to enter a network namespace.
        env: Additional environment variables.
        program: The interpreter's arguments that start a modified harness.
    """
    if not program:
        program = ("-P", WHOLE_PLAN) if "--plan" in options else ("-m", "harness")
    argv = [*prefix, sys.executable, *program, command, *options]
    if command == "run":
        argv += ["--results", str(folder)]
    done = run_warm(argv, cwd=folder, env={**os.environ, **(env or {})}, timeout=timeout)
    return _with_results(folder, RunResult(done.returncode, done.stdout, done.stderr))


def run_in_process(folder: Path, *options: str) -> RunResult:
    """Like `harness`, but in this process, because a new one costs as much as a short run.

    It does not suit the target etcd, whose gRPC settings would stay in effect for later tests.
    """
    with (
        pytest.MonkeyPatch.context() as patch,
        contextlib.redirect_stdout(io.StringIO()) as out,
        contextlib.redirect_stderr(io.StringIO()) as err,
    ):
        patch.chdir(folder)
        patch.setattr(sys, "path", [*sys.path])  # commands add the working directory to the path
        if "--plan" in options:
            patch.setattr(driving, "_drive_until_recovered", whole_plan.drive_whole_plan)
        code = run_command(["run", *options, "--results", str(folder)])
    return _with_results(folder, RunResult(code, out.getvalue(), err.getvalue()))


def _with_results(folder: Path, result: RunResult) -> RunResult:
    report = next((word for word in result.out.split() if word.endswith("report.html")), None)
    if report is not None:
        result.folder = (folder / report).parent
        result.results = json.loads((result.folder / "results.json").read_text())
    return result


def run_in(deployment: Deployment, folder: Path, *options: str, **arguments) -> RunResult:
    """Call `harness` in an environment, or `run_in_process` if the run needs no privileges."""
    if deployment.name in ("local", "external", "simulated") and "etcd" not in options:
        return run_in_process(folder, *options, *deployment.options)
    where = {"prefix": deployment.prefix, "env": deployment.env}
    return harness(folder, *options, *deployment.options, **where, **arguments)


Refused = Callable[..., tuple[int, str]]


@pytest.fixture
def refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Refused:
    """A function that runs `harness run` in this process with invalid options.

    The function returns the exit code and the single line of the error message.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])  # commands add the working directory to the path

    def run(*options: str) -> tuple[int, str]:
        code = run_command(["run", *options])
        (line,) = RunResult(code, *capfd.readouterr()).error_lines()
        return code, line

    return run


@pytest.fixture(scope="session")
def namespaces() -> None:
    """Require root on Linux, and the tools for network namespaces and nftables."""
    try:
        skip_unless_available(
            sys.platform == "linux" and os.geteuid() == 0, "namespaces need root on Linux"
        )
        shell.require_programs("nft", "nsenter", "ip", "tc")
    except UsageError as e:
        skip_unless_available(False, str(e))


@pytest.fixture(scope="session")
def ssh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[hosts.SshHosts]:
    skip_unless_available(hosts.unavailable_reason() is None, str(hosts.unavailable_reason()))
    with hosts.ssh_hosts(tmp_path_factory.mktemp("hosts")) as started:
        yield started


class SharedKubernetes(contextlib.ExitStack):
    """One cluster for consecutive test modules.

    A cluster in a session fixture would use CPU time until all other tests have finished.
    """

    cluster: Cluster | None = None
    is_needed_next = False


_shared = SharedKubernetes()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    groups = nextitem.iter_markers("xdist_group") if nextitem else ()
    _shared.is_needed_next = any(KUBERNETES in group.args for group in groups)


@pytest.fixture(scope="module")
def running_kubernetes(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    if _shared.cluster is None:
        _shared.cluster = _shared.enter_context(kubernetes_cluster())
        pytestconfig.add_cleanup(_shared.close)  # the session may stop before the next test
    yield _shared.cluster
    if not _shared.is_needed_next:
        _shared.cluster = None
        _shared.close()


@pytest.fixture
def kubernetes(running_kubernetes: Cluster) -> Iterator[Namespace]:
    """An empty namespace of a real Kubernetes cluster."""
    with running_kubernetes.namespace() as namespace:
        yield namespace
