"""Whatever the simulation does not control ends in an error, and leaves nothing behind."""

import asyncio
import gc
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.errors import EnvironmentFailed, UsageError
from harness.results import Run
from harness.simulation.lockstep import process
from harness.verdicts import CRASH
from tests.conftest import processes_using_folder
from tests.simulation.real_servers.bench import Bench
from tests.simulation.real_servers.binaries import REDIS_7, binary_named, compile_c
from tests.simulation.real_servers.runs import run_on
from tests.support.conditions import read_history_bytes, wait_until
from tests.support.runs.command_line import run_in_subprocess, start_harness

pytestmark = pytest.mark.simulated_servers


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    output = tmp_path_factory.mktemp("escapes") / "redis-server"
    return compile_c(output, Path(__file__).with_name("escapes.c"), "-ldl")


def open_descriptors() -> set[str]:
    paths = [f"/proc/self/fd/{name}" for name in os.listdir("/proc/self/fd")]
    return {f"{path} {os.readlink(path)}" for path in paths if os.path.islink(path)}


@pytest.fixture
def folder(nothing_left: Path) -> Iterator[Path]:
    """A folder in which no process may be left. No descriptor may be left open either."""
    gc.collect()
    before = open_descriptors()
    yield nothing_left
    assert open_descriptors() <= before


def error_of(bench: Bench, scenario) -> str:
    with pytest.raises(EnvironmentFailed, match="not a finding about the server") as raised:
        bench.run(scenario)
    assert all(each.expected for each in bench.env.exits), "it must not look like a crash"
    assert "use --env local" in str(raised.value)
    return str(raised.value)


def doing(action: str):
    async def scenario(bench: Bench) -> None:
        await bench.spawn("n1", action)
        await asyncio.sleep(1)

    return scenario


def test_a_program_that_does_not_escape_keeps_running(program: Path, folder: Path) -> None:
    bench = Bench(program, folder)
    bench.run(doing("nothing"))
    assert [(each.code, each.expected) for each in bench.env.exits] == [(-signal.SIGKILL, True)]


@pytest.mark.parametrize(
    ("action", "reasons"),
    [
        ("system-call", ["made the system call 121 (", "getpgid"]),
        ("clock-system-call", ["made the system call 228 ("]),
        ("real-socket", ["made the system call 41 ("]),
        ("udp-socket", ["opened a socket other than TCP (domain 2, type 2)"]),
        ("unix-socket", ["opened a socket other than TCP (domain 1, type 1)"]),
        ("fcntl-copy", ["duplicated a socket"]),
        ("dup2-copy", ["duplicated a socket"]),
        ("foreign-thread", ["runs a thread that the simulator did not start"]),
    ],
)
def test_an_escape_is_named(action: str, reasons: list[str], program: Path, folder: Path) -> None:
    error = error_of(Bench(program, folder), doing(action))
    assert f"n1 {reasons[0]}" in error
    assert reasons[-1] in error


def test_reading_the_real_clock_is_an_escape(program: Path, folder: Path) -> None:
    """The vDSO makes a system call if the machine's clock source is not the time stamp counter."""
    error = error_of(Bench(program, folder), doing("vdso-clock"))
    assert "n1 read the real clock" in error or "n1 made the system call 228" in error


def test_a_hang_ends_at_the_deadline(program: Path, folder: Path, monkeypatch) -> None:
    async def scenario(bench: Bench) -> None:
        await bench.spawn("n1", "hang")
        monkeypatch.setattr(process, "TURN_TIMEOUT_S", 2)
        await asyncio.sleep(1)

    assert "n1 ran for 2 s of real time without any call" in error_of(
        Bench(program, folder), scenario
    )


def test_a_kill_from_outside_is_not_a_crash(folder: Path) -> None:
    async def scenario(bench: Bench) -> None:
        await bench.spawn("n1", "--save", "", "--jemalloc-bg-thread", "no")
        await asyncio.sleep(1)
        (server,) = processes_using_folder(folder)
        os.kill(int(server.split()[0]), signal.SIGKILL)
        await asyncio.sleep(1)

    error = error_of(Bench(binary_named(REDIS_7), folder), scenario)
    assert "n1 was killed from outside the simulation" in error


def test_a_run_with_an_escape_has_no_verdict(program: Path, nothing_left: Path) -> None:
    folder = nothing_left  # the socket to the warm process, which may start here, stays open
    options = ("--target", "redis", "--env", "simulated", "--binary", str(program))
    code, out, err = run_in_subprocess(folder, "run", *options)
    assert code == CRASH, out + err
    assert "made the system call 121" in err
    assert not list(folder.rglob(Run(folder).results.name))


def assert_refused(binary: Path, folder: Path) -> None:
    with pytest.raises(UsageError, match=r"not linked dynamically.*use --env local"):
        run_on(binary, folder)
    assert not list(folder.rglob("history.jsonl"))


def test_a_static_binary_is_refused_before_the_run(folder: Path) -> None:
    source = folder / "static.c"
    source.write_text('#include <stdio.h>\nint main(void) { puts("Redis server v=7.0.15"); }\n')
    assert_refused(compile_c(folder / "redis-server", "-static", source), folder)


def test_a_script_is_refused_before_the_run(folder: Path) -> None:
    script = folder / "redis-server"
    script.write_text(f'#!/bin/sh\nexec {binary_named(REDIS_7)} "$@"\n')
    script.chmod(0o755)
    with pytest.raises(UsageError, match=r"cannot be simulated: it .*use --env local"):
        run_on(script, folder)
    assert not list(folder.rglob("history.jsonl"))


def test_a_platform_without_the_library_is_refused(folder: Path, monkeypatch) -> None:
    monkeypatch.setattr(process, "LIBRARY", "libharness-not-built.so")
    with pytest.raises(UsageError, match="only on x86-64 Linux with glibc; use --env local"):
        run_on(binary_named(REDIS_7), folder)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "sigkill"])
def test_no_server_outlives_the_harness(number: int, folder: Path) -> None:
    """The rewrite gives one of the servers a fork child."""
    options = "--target sentinel --env simulated --time-limit 3000 --rate 20 --nemesis rewrite"
    more = ("--option", "appendonly=yes", "--binary", str(binary_named(REDIS_7)))
    with start_harness(folder, "run", *options.split(), *more) as harness:
        try:
            wait_until(lambda: b"start-rewrite" in read_history_bytes(folder / "results"))
            assert len(processes_using_folder(folder / "results")) >= 6
            harness.send_signal(number)
            harness.communicate(timeout=100)
        finally:
            harness.kill()
    assert harness.returncode in (-number, 128 + number)
    wait_until(lambda: not processes_using_folder(folder))
