"""Kills and pauses reach all descendants of a server, on this machine and by the ssh scripts."""

import asyncio
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.process_tree import ProcessTree, status
from harness.environments.processes import ProcessManager
from harness.environments.protocol import Exit, ProcessSpec
from harness.environments.ssh import scripts, supervisors
from harness.environments.ssh.process_tree import FUNCTIONS
from tests.support.conditions import wait_until_async

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]

# Each argument after the mode is a chain of descendants, one letter per fork: c is a plain child, g
# has its own process group, s its own session, and d is a daemon whose parent exits. In the mode
# `launch`, the first process exits too. Every surviving process records its pid, and the last
# process of each chain listens on a port.
PROCESS_TREE_SCRIPT = """
import os, socket, sys, time
def stay(listens):
    os.closerange(3, 256)
    held = socket.create_server(("127.0.0.1", 0)) if listens else None
    with open("pids", "a") as file:
        file.write(f"{os.getpid()}\\n")
    os.chdir("/")
    time.sleep(60)
    os._exit(0)
for chain in sys.argv[2:]:
    if os.fork() == 0:
        for i, step in enumerate(chain):
            if i and os.fork():
                stay(False)
            if step == "g":
                os.setpgid(0, 0)
            if step in "sd":
                os.setsid()
            if step == "d" and os.fork():
                os._exit(0)
        stay(True)
if sys.argv[1] != "launch":
    stay(False)
"""


def process_tree_command(mode: str, *chains: str) -> tuple[list[str], int]:
    """Return the command that starts a process tree, and the number of surviving processes."""
    argv = [sys.executable, "-IS", "-c", PROCESS_TREE_SCRIPT, mode, *chains]
    return argv, sum(map(len, chains)) + (mode != "launch")


def random_process_tree_command(seed: int) -> tuple[list[str], int]:
    rng = random.Random(seed)
    chains = ["".join(rng.choices("cgsd", k=rng.randint(1, 3))) for _ in range(2)]
    return process_tree_command("launch" if seed % 2 else "stay", "d", *chains)


def process_states(pids: list[int]) -> set[str | None]:
    return {None if (found := status(pid)) is None else found.state for pid in pids}


async def wait_for_pids(folder: Path, count: int) -> list[int]:
    file = folder / "pids"
    await wait_until_async(lambda: file.exists() and len(file.read_text().split()) == count)
    return [int(word) for word in file.read_text().split()]


async def wait_for_launchers(processes: ProcessManager, pids: list[int]) -> None:
    """Wait until only `pids` are left, and one of them is known as the server.

    A launcher that exits during a pause orphans a stopped process group, which then gets SIGHUP.
    """
    server = processes._running["n1"]
    await wait_until_async(
        lambda: set(server.tree.members()) == set(pids) and server.server_pid in pids
    )


def sh(script: str) -> str:
    return subprocess.run(["sh"], input=script, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def bystander() -> Iterator[None]:
    """An unrelated process; asserts afterwards that it was neither killed nor stopped."""
    with subprocess.Popen(["sleep", "60"]) as process:
        yield
        found = process_states([process.pid])
        process.kill()
    assert found <= {"S", "R"}


def test_a_child_is_found_although_its_parent_exits_during_the_scan(monkeypatch) -> None:
    argv, listdir = ["sh", "-c", "read line; sleep 60 &"], os.listdir
    with subprocess.Popen(argv, stdin=subprocess.PIPE, start_new_session=True) as parent:
        tree = ProcessTree(parent.pid)

        def list_and_then_fork(path: str) -> list[str]:
            monkeypatch.setattr(os, "listdir", listdir)
            names = listdir(path)
            parent.communicate(b"\n")
            return names

        monkeypatch.setattr(os, "listdir", list_and_then_fork)
        members = tree.members()
        tree.signal(signal.SIGKILL)
    assert len(members) == 1


def test_a_daemon_may_listen_before_its_second_fork(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("harness.environments.processes.DAEMON_FORK_S", 60)
    script = """
import os, socket, time
listener = socket.create_server(("127.0.0.1", 0))
if os.fork() == 0:
    time.sleep(0.2)
    if os.fork() == 0:
        time.sleep(0.2)
        print(os.getpid(), file=open("pids", "w"), flush=True)
        time.sleep(60)
"""
    exits: list[Exit] = []

    async def main() -> None:
        processes = ProcessManager(tmp_path, exits, time.monotonic_ns)
        argv = [sys.executable, "-IS", "-c", script]
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            # The launcher's exit is on record until a scan of /proc has found the daemon.
            await wait_for_launchers(processes, await wait_for_pids(tmp_path / "data" / "n1", 1))
            assert (processes.state("n1"), exits) == ("running", [])
        finally:
            await processes.stop_all()

    asyncio.run(main())


@pytest.mark.usefixtures("bystander")
@pytest.mark.parametrize("seed", range(6))
def test_signals_reach_every_descendant(tmp_path: Path, seed: int) -> None:
    argv, count = random_process_tree_command(seed)
    exits: list[Exit] = []

    async def main() -> None:
        processes = ProcessManager(tmp_path, exits, time.monotonic_ns)
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            pids = await wait_for_pids(tmp_path / "data" / "n1", count)
            await wait_for_launchers(processes, pids)
            # The exit of the process that launched the server must not count as the server's exit.
            assert not exits
            await processes.pause("n1")
            assert (processes.state("n1"), process_states(pids)) == ("paused", {"T"})
            os.kill(pids[-1], signal.SIGCONT)
            assert processes.state("n1") == "running"
            processes.resume("n1")
            assert process_states(pids) <= {"S", "R"}
            await (processes.kill("n1") if seed < 4 else processes.stop_all())
            assert (processes.state("n1"), process_states(pids)) == ("dead", {None})
        finally:
            await processes.stop_all()

    asyncio.run(main())
    assert [(each.code, each.expected) for each in exits] == [(-9, True)]


@pytest.mark.usefixtures("bystander")
def test_without_proc_signals_reach_other_groups_and_sessions(tmp_path: Path, monkeypatch) -> None:
    """macOS has no /proc, and so uses `ps`."""
    monkeypatch.setattr("harness.environments.process_tree._HAS_PROC", False)
    argv, count = process_tree_command("stay", "gc", "sg")

    async def main() -> None:
        processes = ProcessManager(tmp_path, [], time.monotonic_ns)
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            pids = await wait_for_pids(tmp_path / "data" / "n1", count)
            await processes.pause("n1")
            assert (processes.state("n1"), process_states(pids)) == ("paused", {"T"})
            processes.resume("n1")
            assert process_states(pids) <= {"S", "R"}
            await processes.kill("n1")
            assert (processes.state("n1"), process_states(pids)) == ("dead", {None})
        finally:
            monkeypatch.undo()
            await processes.stop_all()

    asyncio.run(main())


@pytest.mark.parametrize("mode", ["stay", "launch"])
def test_an_exit_is_recorded_and_leaves_no_descendant(tmp_path: Path, mode: str) -> None:
    argv, count = process_tree_command(mode, "dd")
    exits: list[Exit] = []

    async def main() -> None:
        processes = ProcessManager(tmp_path, exits, time.monotonic_ns)
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            pids = await wait_for_pids(tmp_path / "data" / "n1", count)
            await wait_for_launchers(processes, pids)
            assert not exits
            listener = next(p for p in pids if len(os.listdir(f"/proc/{p}/fd")) > 3)
            os.kill(listener if mode == "launch" else processes.pid("n1"), signal.SIGTERM)
            await wait_until_async(lambda: process_states(pids) == {None})
            assert processes.state("n1") == "dead"
        finally:
            await processes.stop_all()

    asyncio.run(main())
    assert [(each.expected, each.code_known) for each in exits] == [(False, mode == "stay")]


def test_an_exit_before_a_kill_is_recorded_as_unexpected(tmp_path: Path) -> None:
    exits: list[Exit] = []

    async def main() -> None:
        processes = ProcessManager(tmp_path, exits, time.monotonic_ns)
        spec = ProcessSpec(name="n1", node="n1", argv=["sh", "-c", "echo a; echo b; exit 3"])
        for _ in range(2):
            await processes.start(spec)
            while status(processes.pid("n1")):  # blocks, so that the exit is not recorded yet
                pass
            await processes.kill("n1")

    asyncio.run(main())
    assert [(e.code, e.expected, e.log_lines) for e in exits] == [(3, False, 2), (3, False, 4)]


def test_the_proxy_kills_daemons_when_the_harness_is_gone(tmp_path: Path) -> None:
    argv, count = process_tree_command("launch", "d", "sd")

    async def main() -> None:
        processes = ProcessManager(tmp_path, [], time.monotonic_ns)
        proxy = ProxyControl(tmp_path / "proxy.log", 0)
        await proxy.open()
        try:
            await processes.start(ProcessSpec(name="n1", node="n1", argv=argv))
            pids = await wait_for_pids(tmp_path / "data" / "n1", count)
            await proxy.guard("n1", processes.pid("n1"), guard=True, marker=processes.marker("n1"))
            await proxy.close()
            await wait_until_async(lambda: process_states(pids) == {None})
        finally:
            await proxy.close()
            await processes.stop_all()

    asyncio.run(main())


@pytest.mark.usefixtures("bystander")
@pytest.mark.parametrize("seed", range(4))
def test_the_scripts_for_hosts_reach_every_descendant(tmp_path: Path, seed: int) -> None:
    argv, count = random_process_tree_command(seed)
    path = tmp_path / "run"
    path.mkdir()
    (path / "beat").touch()
    folder, undo = str(path), scripts.clean_up_run(str(path), "harness_test")

    def state() -> list[str]:
        return sh(scripts.print_states(folder, ["n1"])).split()[1:]

    async def main() -> None:
        sh(scripts.start(folder, "n1", argv, {}, {}, 1))
        pids = await wait_for_pids(path / "data" / "n1", count)
        await wait_until_async(lambda: int((path / "n1.pid").read_text()) in pids)
        sh(scripts.signal(folder, "n1", "STOP"))
        await wait_until_async(lambda: process_states(pids) == {"T"})
        assert state() == ["T"]
        sh(scripts.signal(folder, "n1", "CONT"))
        assert process_states(pids) <= {"S", "R"}
        if seed < 2:
            sh(scripts.kill(folder, "n1"))
            assert state()[:3] == ["dead", "1", "?" if seed % 2 else "137"]
        else:
            sh(undo)
        await wait_until_async(lambda: process_states(pids) == {None})

    try:
        asyncio.run(main())
    finally:
        sh(undo)


def test_without_a_pid_and_a_marker_the_scripts_select_nothing() -> None:
    assert sh(f'{FUNCTIONS}tree_members "" "" ""; tree_members 0 " " /; tree_members 1') == ""


def test_a_service_is_paused_and_killed_with_its_descendants(tmp_path: Path) -> None:
    argv, count = process_tree_command("stay", "sg", "c")
    functions = supervisors.service_functions("db")

    async def main(pid: int) -> None:
        fake = f"sv() {{ true; }}\nSVDIR={tmp_path}\nsystemctl() {{ false; }}\n{functions}"
        (tmp_path / "db" / "supervise").mkdir(parents=True)
        (tmp_path / "db" / "supervise" / "pid").write_text(str(pid))
        pids = await wait_for_pids(tmp_path, count)
        sh(fake + supervisors.PAUSE)
        await wait_until_async(lambda: process_states(pids) == {"T"})
        assert sh(fake + supervisors.STATE).split() == ["T", str(pid)]
        sh(fake + supervisors.RESUME)
        assert process_states(pids) <= {"S", "R"}
        sh(fake + supervisors.KILL)
        await wait_until_async(lambda: process_states(pids) == {None})

    with subprocess.Popen(argv, cwd=tmp_path) as process:
        try:
            asyncio.run(main(process.pid))
        finally:
            process.kill()
