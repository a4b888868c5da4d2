"""A forked process behaves like an executed process, and no process outlives the harness."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.environments.fork_server import can_fork
from harness.environments.process_tree import status
from harness.environments.processes import ProcessManager
from harness.environments.protocol import Exit, ProcessSpec
from harness.errors import EnvironmentFailed
from harness.inputs.search_path import python_command
from tests.support.conditions import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a fork server")

# Logs the state of its process, and then executes its argument.
SERVER = """
import gc, json, os, resource, signal, sys, time
state = {
    "argv": sys.argv, "path": sys.path, "folder": os.getcwd(), "stdin": sys.stdin.read(),
    "env": dict(os.environ), "descriptors": sorted(os.listdir("/proc/self/fd")),
    "leads_session": os.getsid(0) == os.getpid(), "gc": gc.isenabled(),
    "handlers": [str(signal.getsignal(number)) for number in signal.Signals],
    "wakeup": signal.set_wakeup_fd(-1), "marker": resource.getrlimit(10)[0],
}
print(json.dumps(state), flush=True)
exec(sys.argv[1])
"""
SLEEP = "time.sleep(60)"


def spec_in(folder: Path, code: str = SLEEP, name: str = "n1") -> ProcessSpec:
    module = folder / "server.py"
    # A process that is starting would execute the empty file if the module were rewritten.
    if not module.exists():
        module.write_text(SERVER)
    return ProcessSpec(
        name=name,
        node=name,
        argv=python_command("server", code),
        env={"PYTHONPATH": str(folder)},
        fork_after_imports=["json", "not_installed"],
    )


def exits_of(folder: Path, scenario: Callable[[ProcessManager], Awaitable[None]]) -> list[Any]:
    """Run a scenario, and return the code of each exit and whether it was expected."""
    exits: list[Exit] = []

    async def main() -> None:
        manager = ProcessManager(folder, exits, lambda: 0)
        try:
            await scenario(manager)
        finally:
            await manager.stop_all()

    asyncio.run(main())
    return [(each.code, each.expected) for each in exits]


async def until(condition: Callable[[], object]) -> None:
    await asyncio.to_thread(wait_until, condition)


def parent_of(pid: int) -> int:
    found = status(pid)
    assert found is not None
    return found.parent


def test_only_an_unchanged_python_command_is_forked(tmp_path: Path) -> None:
    spec = spec_in(tmp_path)
    assert can_fork(spec)
    assert not can_fork(replace(spec, fork_after_imports=()))
    assert not can_fork(replace(spec, argv=["nice", *spec.argv]))
    assert not can_fork(replace(spec, argv=python_command("server", python="/other/python")))
    assert not can_fork(replace(spec, env={"LD_PRELOAD": "faults.so"}))


@pytest.mark.real
@pytest.mark.parametrize(
    ("code", "exit_code"),
    [
        ("print('buffered'); sys.exit(3)", 3),
        ("raise ValueError('broken')", 1),
        ("os.kill(os.getpid(), signal.SIGTERM)", -signal.SIGTERM),
    ],
)
def test_a_forked_process_equals_an_executed_process(
    tmp_path: Path, code: str, exit_code: int
) -> None:
    forked = spec_in(tmp_path, code)
    seen = []

    async def scenario(manager: ProcessManager) -> None:
        # A running sibling, whose descriptors must not reach the process.
        await manager.start(spec_in(tmp_path, name="n2"))
        forked_with_variable = replace(forked, env={**forked.env, "OWN": "1"})
        for spec in (forked, replace(forked, fork_after_imports=()), forked_with_variable):
            before = len(manager.log("n1") or "") if "n1" in manager else 0
            await manager.start(spec)
            await until(lambda: manager.state("n1") == "dead")
            first, *rest = ((await manager.logs())["n1"] or "")[before:].splitlines()
            state = json.loads(first)
            assert state.pop("marker") == manager.marker("n1")
            assert state["env"].pop("OWN", None) == spec.env.get("OWN")
            seen.append((state, rest[-1:]))

    assert exits_of(tmp_path, scenario) == [(exit_code, False)] * 3 + [(-signal.SIGKILL, True)]
    assert seen[0] == seen[1] == seen[2]


@pytest.mark.real
def test_faults_reach_only_their_process(tmp_path: Path) -> None:
    names = ("n1", "n2", "n3")

    async def scenario(manager: ProcessManager) -> None:
        await asyncio.gather(*(manager.start(spec_in(tmp_path, name=name)) for name in names))
        (server,) = {parent_of(manager.pid(name)) for name in names}
        assert parent_of(server) == os.getpid()
        await manager.kill("n1")
        await manager.pause("n2")
        assert list(map(manager.state, names)) == ["dead", "paused", "running"]
        manager.resume("n2")
        await manager.start(spec_in(tmp_path))
        manager.terminate("n3")
        await until(lambda: manager.state("n3") == "dead")
        await manager.logs()
        assert list(map(manager.state, names)) == ["running", "running", "dead"]
        await manager.stop_all()
        assert not Path(f"/proc/{server}").exists(), "unreaped processes escape CPU accounting"
        assert not manager.fork_server_ended

    assert exits_of(tmp_path, scenario) == [(-9, True), (-15, True), (-9, True), (-9, True)]


@pytest.mark.real
def test_the_death_of_the_fork_server_is_reported(tmp_path: Path) -> None:
    async def scenario(manager: ProcessManager) -> None:
        await manager.start(spec_in(tmp_path))
        os.kill(parent_of(manager.pid("n1")), signal.SIGKILL)
        await until(lambda: manager.fork_server_ended and manager.state("n1") == "dead")
        with pytest.raises(EnvironmentFailed, match=r"the fork server failed; see .*\.log"):
            await manager.start(spec_in(tmp_path))

    assert exits_of(tmp_path, scenario) == [(-signal.SIGKILL, False)]


@pytest.mark.real
def test_a_cancelled_start_leaves_no_process(tmp_path: Path) -> None:
    log = tmp_path / "logs" / "n2" / "n2.log"

    async def scenario(manager: ProcessManager) -> None:
        await manager.start(spec_in(tmp_path))
        server = parent_of(manager.pid("n1"))
        os.kill(server, signal.SIGSTOP)  # an immediate reply would complete the start
        starting = asyncio.create_task(
            manager.start(spec_in(tmp_path, f"print(os.getpid(), flush=True); {SLEEP}", "n2"))
        )
        await asyncio.sleep(0)  # sends the request
        os.kill(server, signal.SIGCONT)
        wait_until(lambda: log.read_text().count("\n") == 2)  # blocks, so the reply stays unread
        starting.cancel()
        await until(lambda: status(int(log.read_text().splitlines()[1])) is None)
        assert starting.cancelled()

    assert exits_of(tmp_path, scenario) == [(-signal.SIGKILL, True)]


HARNESS = """
import asyncio, pathlib, sys, time
from harness.environments.processes import ProcessManager
from harness.environments.protocol import ProcessSpec
async def main():
    manager = ProcessManager(pathlib.Path(), [], lambda: 0)
    await manager.start(
        ProcessSpec(name="n1", node="n1", argv=sys.argv[1:], fork_after_imports=["json"])
    )
    await manager.pause("n1")
    print(manager.pid("n1"), flush=True)
    time.sleep(60)
asyncio.run(main())
"""


@pytest.mark.real
def test_a_paused_process_dies_with_the_harness(tmp_path: Path) -> None:
    spec = spec_in(tmp_path)
    with subprocess.Popen(
        [sys.executable, "-c", HARNESS, *spec.argv],
        cwd=tmp_path,
        env={**os.environ, **spec.env},
        stdout=subprocess.PIPE,
    ) as harness:
        try:
            assert harness.stdout is not None
            pid = int(harness.stdout.readline())
            server = parent_of(pid)
        finally:
            harness.kill()
    wait_until(lambda: status(pid) is None and status(server) is None)
