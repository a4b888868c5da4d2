"""Tests the disk and clock faults of the preloaded library, under glibc and musl.

Also tests that a server that does not load the library is rejected.
"""

import contextlib
import json
import platform
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from harness.redis.binaries import find_server
from tests.conftest import require_server_binary, skip_unless_available
from tests.environments.conftest import run_in_process
from tests.environments.plans import OVERTIME, sequential_plan
from tests.environments.preload.conftest import PreloadedDisk
from tests.support.exploration import soak
from tests.support.live_redis import Redis, redis_server

HOUR_NS = 3600 * 10**9
PROGRAM = r"""
#include <errno.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>
int main(void) {
  char got[100];
  FILE* old = fopen("old", "r");
  size_t read = fread(got, 1, sizeof got, old);
  printf("%zu %d %ld ", read, ferror(old) != 0, (long)time(NULL));
  FILE* file = fopen("new", "w");
  printf("%zu\n", fwrite("synced", 1, 6, file));
  fflush(file);
  fsync(fileno(file));
  fputs(" and more", file);
  fclose(file);
  return rename("new", "old");
}
"""


@pytest.fixture(params=["cc", pytest.param("musl-gcc", marks=pytest.mark.build)])
def program(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    skip_unless_available(shutil.which(request.param) is not None, f"{request.param} is missing")
    argv = [request.param, "-xc", "-", "-o", str(tmp_path / "program")]
    subprocess.run(argv, input=PROGRAM, text=True, check=True)
    return argv[-1]


def test_the_same_library_works_with_glibc_and_musl(bench: PreloadedDisk, program: str) -> None:
    (bench.data / "old").write_bytes(b"x" * 50)
    bench.order("jump", 24 * HOUR_NS)
    read, error, now, written = map(int, bench.run(program).split())
    assert (read, error, written) == (50, 0, 6)
    assert abs(now - 86_400 - time.time_ns() / 1e9) < 60
    assert bench.files() == {"old": b"synced and more"}
    assert bench.cut() == {"old": b"x" * 50, "new": b"synced"}
    bench.order("read", 500_001)
    bench.order("write", 1)
    read, error, _, written = map(int, bench.run(program).split())
    assert (read, error, written) == (0, 1, 6)
    assert bench.files() == {"old": b""}  # the flushes failed
    assert bench.order().failed_writes
    assert bench.order().failed_reads == 1


def test_a_stalled_sync_returns_when_the_fault_is_healed(bench: PreloadedDisk) -> None:
    bench.order("slow", 600_000)
    argv = [sys.executable, "-c", "import os; os.fsync(os.open('f', os.O_RDWR | os.O_CREAT))"]
    with subprocess.Popen(argv, env=bench.env, cwd=bench.data) as process:
        while not bench.order().syncs:
            time.sleep(0.05)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.3)
        bench.order("slow", 0)
        assert process.wait(30) == 0


def clock_offsets_s(bench: PreloadedDisk) -> tuple[float, float]:
    """Return lower bounds on how far a process' wall and monotonic clocks are ahead, in seconds."""
    wall, monotonic = json.loads(bench.python("print([time.time(), time.monotonic()])"))
    return wall - time.time_ns() / 1e9, monotonic - time.monotonic()


def test_a_jump_moves_only_the_wall_clock_and_drift_moves_both_clocks(bench: PreloadedDisk) -> None:
    bench.order("jump", -HOUR_NS)
    assert clock_offsets_s(bench) == (pytest.approx(-3600, abs=30), pytest.approx(0, abs=30))
    bench.order("drift", 10**10)
    time.sleep(0.1)
    counters = bench.order("drift", 0)
    assert counters.monotonic_ns > 1000 * 10**9
    assert counters.wall_ns == counters.monotonic_ns - HOUR_NS
    assert clock_offsets_s(bench) == pytest.approx(
        (counters.wall_ns / 1e9, counters.monotonic_ns / 1e9), abs=30
    )
    assert bench.order("calm")[-2:] == (0, counters.monotonic_ns)
    # These waits would hang if their deadlines were interpreted on the real clock.
    bench.python("import threading\ntime.sleep(0.01)\nthreading.Event().wait(0.01)")


@pytest.mark.slow
def test_a_monotonic_clock_never_goes_back(bench: PreloadedDisk) -> None:
    code = """
import os, time
print(flush=True)
last, back = 0, 0
while not os.path.exists('end'):
    for _ in range(1000):
        now = time.monotonic_ns()
        back, last = back + (now < last), now
print(back)
"""
    argv = [sys.executable, "-c", code]
    with subprocess.Popen(argv, env=bench.env, cwd=bench.data, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        for ppm in (-999_999, 900_000, 0) * 10:
            bench.order("drift", ppm)
        (bench.data / "end").touch()
        assert process.stdout.read() == b"0\n"


@pytest.mark.real
def test_a_server_that_does_not_load_the_library_is_rejected_before_the_run(tmp_path: Path) -> None:
    command = f"env -u LD_PRELOAD {find_server('redis')} --port {{port}} --bind {{host}}"
    options = "--nodes", "1", "--nemesis", "power", "--env-option", "intercept=preload"
    result = run_in_process(tmp_path, "--command", command, *options)
    assert result.code == 254
    assert "n1 does not use the library" in result.error_lines()[0]
    assert not list(tmp_path.glob("*/*/history.jsonl"))


@pytest.mark.real
@pytest.mark.parametrize(
    ("appendfsync", "nemesis", "code"),
    # A rewrite syncs the AOF, as `everysec` does, and could leave nothing for the failure to lose.
    [("always", "rewrite,power-all", 0), ("no", "power-all", 1)],
)
def test_redis_survives_power_loss_only_with_appendfsync_always(
    tmp_path: Path, appendfsync: str, nemesis: str, code: int
) -> None:
    folder = tmp_path / "a folder: with more"
    folder.mkdir()
    result = run_in_process(
        folder,
        "--workload",
        "set",
        *sequential_plan(folder, *nemesis.split(",")),
        *OVERTIME,
        "--option",
        "appendonly=yes",
        "--option",
        f"appendfsync={appendfsync}",
        "--env-option",
        "unsynced=lost",
        "-v",
    )
    assert result.code == code, result.out + result.err
    assert ("guarantee Under power-all faults: with appendfsync always" in result.out) == bool(code)


SYNC_WITHOUT_LIBC = r"""
#include <sys/syscall.h>
#include <unistd.h>
static int direct(long call, int fd) {
#ifdef INSTRUCTION
  __asm__ volatile("syscall" : "+a"(call) : "D"(fd) : "rcx", "r11", "memory");
  return call;
#else
  return syscall(call, fd);
#endif
}
int fsync(int fd) { return direct(SYS_fsync, fd); }
int fdatasync(int fd) { return direct(SYS_fdatasync, fd); }
"""


@pytest.mark.real
@pytest.mark.parametrize(("how", "code"), [("FUNCTION", 0), ("INSTRUCTION", 2)])
def test_a_server_that_syncs_directly_is_never_invalid(tmp_path: Path, how: str, code: int) -> None:
    if how == "INSTRUCTION" and platform.machine() != "x86_64":
        pytest.skip("the instruction is that of x86-64")
    shim, binary = tmp_path / "direct.so", tmp_path / "redis-server"
    argv = ["cc", "-shared", "-fPIC", f"-D{how}", "-xc", "-", "-o", str(shim)]
    subprocess.run(argv, input=SYNC_WITHOUT_LIBC, text=True, check=True)
    binary.write_text(
        f'#!/bin/sh\nLD_PRELOAD="{shim} $LD_PRELOAD" exec {find_server("redis")} "$@"\n'
    )
    binary.chmod(0o700)
    result = run_in_process(
        tmp_path,
        "--nodes",
        "1",
        "--binary",
        str(binary),
        "--workload",
        "set",
        "--option",
        "appendonly=yes",
        "--option",
        "appendfsync=always",
        *sequential_plan(tmp_path, "power"),
        *OVERTIME,
    )
    assert result.code == code, result.out + result.err
    assert (
        "n1: the server synced a file with a direct system call" in result.results["why"]
    ) == bool(code)


@pytest.mark.real
@pytest.mark.parametrize("name", ["redis-7.0", "valkey-9.1"])
def test_a_monotonic_clock_that_faults_cannot_affect_causes_a_warning(
    tmp_path: Path, name: str
) -> None:
    """Some builds read the CPU's counter instead of the POSIX clock, which bypasses libc."""
    with redis_server(tmp_path, version=name) as port, contextlib.closing(Redis(port)) as redis:
        reads_counter = b"monotonic_clock:POSIX" not in redis.call("INFO", "server")
    result = run_in_process(
        tmp_path,
        "--nodes",
        "1",
        "--binary",
        str(require_server_binary(name)),
        "--workload",
        "ttl",
        *sequential_plan(tmp_path, "clock-drift", length_s=0.5),
    )
    warning = "clock-drift affected only the wall clock of n1"
    for text in (
        result.out,
        str(result.results["warnings"]),
        (result.folder / "report.html").read_text(),
    ):
        assert (warning in re.sub(r"<[^>]*>", "", " ".join(text.split()))) == reads_counter


@pytest.mark.real
@pytest.mark.parametrize(
    ("name", "corrected"),
    [("valkey-9.1", True), soak("valkey-9.1", False), soak("redis-7.0", True)],
)
def test_a_freeze_that_changes_no_clock_of_the_server_is_unknown(
    tmp_path: Path, name: str, corrected: bool
) -> None:
    with redis_server(tmp_path, version=name) as port, contextlib.closing(Redis(port)) as redis:
        reads_counter = b"monotonic_clock:POSIX" not in redis.call("INFO", "server")
    arguments = {"ms": 200, "corrected": corrected}
    plan = [{"fault": "clock-freeze", "at_s": 0.5, "until_s": 1, "arguments": arguments}]
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    result = run_in_process(
        tmp_path,
        *("--nodes", "1", "--binary", str(require_server_binary(name)), "--workload", "set"),
        *("--plan", str(tmp_path / "plan.json"), "--time-limit", "1.5", "--overtime", "2"),
    )
    is_unknown = reads_counter and corrected
    assert result.code == (2 if is_unknown else 0), result.out + result.err
    assert ("clock-freeze only paused the server" in result.results["why"]) == is_unknown
