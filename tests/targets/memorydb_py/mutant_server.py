"""A pytest plugin that collects tests once, and runs them against many mutants.

Starting pytest costs far more than detecting a mutant, so each mutant gets a fork of this process.
The socket `--mutant-socket` carries a line of JSON for each `Mutant`, and one for its `Outcome`.
"""

import json
import os
import resource
import signal
import socket
import traceback
from typing import NamedTuple

import pytest

from tests.targets.memorydb_py.broken import install_mutant
from tests.targets.memorydb_py.mutants import Mutant

FOLDER = "tests/targets/memorydb_py"
# This test runs before the first fork, to set up the session's fixtures and import the servers.
WARM_UP = "node/test_writes.py::test_write_reply_waits_for_the_log_acknowledgement"
MAX_CPU_S = 20  # for each mutant; unlike a timeout, this does not depend on the machine's load

_reports: list[pytest.TestReport] = []


class Outcome(NamedTuple):
    status: str  # passed, failed, skipped or error
    details: str = ""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--mutant-socket", type=int, help="the descriptor of a connected socket")


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _reports.append(report)


def pytest_runtestloop(session: pytest.Session) -> bool:
    warm_up = run_until_failure(session, WARM_UP)
    assert warm_up.status == "passed", warm_up.details
    descriptor = session.config.getoption("mutant_socket")
    with socket.socket(fileno=descriptor) as client, client.makefile() as requests:
        for line in requests:
            outcome = run_in_fork(session, Mutant(*json.loads(line)))
            client.sendall(json.dumps(outcome).encode() + b"\n")
    return True


def run_in_fork(session: pytest.Session, mutant: Mutant) -> Outcome:
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            resource.setrlimit(resource.RLIMIT_CPU, (MAX_CPU_S, MAX_CPU_S))
            install_mutant(pytest.MonkeyPatch(), mutant)
            os.write(writer, json.dumps(run_until_failure(session, mutant.test)).encode())
        except BaseException:
            os.write(writer, json.dumps(Outcome("error", traceback.format_exc())).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader) as pipe:
        reply = pipe.read()
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code == -signal.SIGKILL:
        return Outcome("error", f"killed, probably at the limit of {MAX_CPU_S} s of CPU time")
    return Outcome(*json.loads(reply)) if reply else Outcome("error", f"exit code {code}")


def run_until_failure(session: pytest.Session, prefix: str) -> Outcome:
    items = [item for item in session.items if item.nodeid.startswith(f"{FOLDER}/{prefix}")]
    for item in items:
        _reports.clear()
        # With the session as the next item, only the session's fixtures stay set up.
        item.config.hook.pytest_runtest_protocol(item=item, nextitem=session)
        for report in _reports:
            if not report.passed:
                status = "error" if report.failed and report.when != "call" else report.outcome
                return Outcome(status, f"{item.name}: {report.longreprtext}")
    return Outcome("passed") if items else Outcome("error", f"no test begins with {prefix}")
