"""Tests that the seccomp supervisor gives static programs the disk faults of the library."""

import asyncio
import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness.environments.local import LocalEnvironment
from harness.environments.preload import binaries, control, journal, power
from harness.environments.preload.audit import FileStat
from harness.environments.process_tree import ProcessTree
from harness.environments.protocol import EnvironmentOptions, ProcessSpec
from harness.environments.shell import LocalShell
from harness.errors import EnvironmentFailed, UsageError
from harness.nemesis.clock import CLOCKS
from tests.conftest import skip_unless_available
from tests.environments.preload.conftest import PreloadedDisk, SupervisedDisk
from tests.support.environments.power_loss import (
    DIRECTORY_CHANGES,
    INITIAL_FILES,
    SYNCS,
    UNSYNCED_PROGRAMS,
    run_then_lose_power,
)
from tests.support.exploration import seeds

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="seccomp is for Linux")
PYTHON = sys.executable, "-I", "-S", "-u", "-c"
NOBODY = 65534


def compile_program(folders: pytest.TempPathFactory, name: str, *flags: str) -> str:
    skip_unless_available(shutil.which("cc") is not None, "cc is missing")
    path, source = folders.mktemp(name) / name, Path(__file__).with_name(f"{name}.c")
    subprocess.run(["cc", "-pthread", *flags, source, "-o", path], check=True)
    return str(path)


@pytest.fixture(scope="module")
def static(tmp_path_factory: pytest.TempPathFactory) -> str:
    return compile_program(tmp_path_factory, "calls", "-static")


@pytest.fixture
def disk(tmp_path: Path) -> SupervisedDisk:
    return SupervisedDisk(tmp_path / "a supervised disk")


@contextlib.contextmanager
def running(disk: SupervisedDisk, *argv: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(
        [*disk.prefix, *argv],
        cwd=disk.data,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        tree = ProcessTree(process.pid)
        try:
            yield process
        finally:
            tree.signal(signal.SIGKILL)


# --- power loss


@pytest.mark.slow
def test_a_change_without_a_sync_is_undone(disk: SupervisedDisk, static: str) -> None:
    for steps in (*UNSYNCED_PROGRAMS, "raw-create", "open mmap-read-only write"):
        changed, surviving, bypassed = run_then_lose_power(disk, static, steps)
        assert changed != INITIAL_FILES, steps
        assert (surviving, bypassed) == (INITIAL_FILES, ""), steps


@pytest.mark.slow
def test_synced_changes_survive(disk: SupervisedDisk, static: str) -> None:
    for steps in (
        *(f"open write {how}" for how in (*SYNCS, "raw-fsync-in-child", "aio_fsync")),
        *(f"open {how} raw-fdatasync" for how in ("fallocate", "ftruncate", "punch")),
        *(f"{how} sync-folder" for how in DIRECTORY_CHANGES),
        "open-dsync dup exec write",
        "open-dsync fdopen fputs",
        "tmpfile write link-temporary fsync",
    ):
        changed, surviving, bypassed = run_then_lose_power(disk, static, steps)
        assert changed != INITIAL_FILES, steps
        assert (surviving, bypassed) == (changed, ""), steps


def random_program(rng: random.Random) -> str:
    """Return Python code that changes files at random, and prints the errors of its calls."""
    lines = ["os.mkdir('d')", "f = g = os.open('d/a', os.O_RDWR | os.O_CREAT)"]
    for i in range(60):
        one, other = (repr(rng.choice(["a", "b", "d/a", "d/../b", "e/a"])) for _ in range(2))
        fd, at, data = rng.choice("fg"), rng.randrange(3000), f"b'{i},' * {rng.randint(1, 500)}"
        flags = os.O_RDWR | os.O_CREAT | rng.choice([0, os.O_APPEND, os.O_TRUNC, os.O_EXCL])
        flags |= rng.choice([0, 0, os.O_DSYNC])
        call = rng.choice(
            [
                *[f"{fd} = os.open({one}, {flags})", f"os.write({fd}, {data})"] * 3,
                f"os.pwrite({fd}, {data}, {at})",
                f"os.writev({fd}, [{data}, b'.'])",
                f"os.lseek({fd}, {at}, 0)",
                f"os.ftruncate({fd}, {at})",
                f"os.truncate({one}, {at})",
                f"os.posix_fallocate({fd}, {at}, 100_000)",
                f"os.fdatasync({fd})",
                f"os.rename(os.path.abspath({one}), {other})",
                f"os.link({one}, {other})",
                f"os.unlink({one}, dir_fd=os.open('.', 0))",
                "os.fsync(os.open('.', 0))",
                "os.rename({!r}, {!r})".format(*rng.sample("de", 2)),
            ]
        )
        lines.append(f"try: {call}\nexcept OSError as e: print({i}, e.errno)")
    return "\n".join(lines)


@pytest.mark.slow
def test_random_programs_lose_the_same_data_as_with_the_library(tmp_path: Path) -> None:
    losses = 0
    for seed in seeds(12):
        code, outcomes = random_program(random.Random(seed)), []
        for kind in (PreloadedDisk, SupervisedDisk):
            each = kind(tmp_path / f"{kind.__name__}{seed}")
            each.suspects_overwrites = kind is PreloadedDisk  # which must find none
            each.order("sync", seed % 2)
            errors, before = each.python(code), each.files()
            after = each.cut(random.Random(seed), ext4=seed % 3 == 0)
            outcomes.append((errors, before, after, each.bypassed))
            losses += before != after
        assert outcomes[0] == outcomes[1], seed
    assert losses


def test_truncating_a_sparse_file_is_undone(disk: SupervisedDisk) -> None:
    disk.python(
        "f = os.open('a', os.O_RDWR | os.O_CREAT)\nos.posix_fallocate(f, 0, 3 << 20)\n"
        "os.write(f, b'head')\nos.pwrite(f, b'middle', 1 << 20)\nos.fsync(f)"
    )
    synced = disk.files()
    disk.python("os.truncate('a', 2)\nopen('a', 'ab', 0).write(b'x' * (3 << 20))")
    assert disk.cut() == synced


@pytest.mark.real
def test_interrupted_threads_lose_no_acknowledged_write(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    writers = compile_program(tmp_path_factory, "writers", "-static")
    for seed in seeds(6):
        rng, disk = random.Random(seed), SupervisedDisk(tmp_path / str(seed))
        disk.order("slow", 3 * (seed % 2))
        with running(disk, writers) as process:
            records = []
            for number in (signal.SIGCONT, signal.SIGKILL):
                records += [process.stdout.readline() for _ in range(rng.randint(1, 20))]
                ProcessTree(process.pid).signal(rng.choice([signal.SIGSTOP, number]))
                ProcessTree(process.pid).signal(number)
            records += process.stdout.readlines()
            assert process.stderr.read() == b""
        files = disk.cut(rng)
        assert not disk.bypassed, seed
        for record in records:
            assert files["log"].count(record) == files["table"].count(record) == 1, seed
            assert files[f"replaced{record[:1].decode()}"] >= record, seed


def test_a_kill_may_precede_the_record_of_a_creation_that_reuses_an_inode() -> None:
    removed = "N 1 7 16 0 61\nS 2 7 16\nB 3\nW 4 7 16 0 4 0\nU 5 7 61\nD 6 2 0\n"
    loss = power.plan_power_loss("d", journal.replay_journal(removed), {"a": FileStat(7, 0)}, None)
    assert (loss.bypassed, loss.bytes) == ((), 0)


@pytest.mark.slow
def test_unobservable_writes_are_reported(disk: SupervisedDisk, static: str) -> None:
    if disk.run(static, "ring-fsync"):
        pytest.skip("this kernel refuses io_uring")
    changed, surviving, bypassed = run_then_lose_power(disk, static, "open write ring-fsync")
    assert "io_uring" in bypassed
    assert surviving == changed


@pytest.mark.parametrize("mode", [0o755, 0o111])
def test_root_is_not_needed_unless_the_server_is_undumpable(static: str, mode: int) -> None:
    """Executing a file without read permission makes a process undumpable."""
    with tempfile.TemporaryDirectory() as folder:  # only its owner can enter `tmp_path`
        disk = SupervisedDisk(Path(folder, "data"))
        supervisor, program = (shutil.copy(p, folder) for p in (control.supervisor_path(), static))
        for path, bits in ((folder, 0o755), (disk.data, 0o777), (program, mode)):
            os.chmod(path, bits)
        argv = [supervisor, disk.data, program, "creat", "write", "raw-fsync-in-child", "write"]
        subprocess.run(argv, cwd=disk.data, user=os.getuid() or NOBODY, check=True)
        assert disk.cut() == {"a": b"XY" if mode == 0o755 else b"XYXY"}
        assert ("could not inspect" in str(disk.bypassed)) == (mode == 0o111)


# --- slow and failing disks


@pytest.mark.parametrize(
    ("fault", "call", "errors"),
    [
        ("sync", "fsync(f)", "5"),
        ("write", "pwrite(f, b'x', 4096)", "28 28"),
        ("read", "read(f, 1)", "5 5"),
    ],
)
def test_calls_fail_only_for_data_files(
    disk: SupervisedDisk, fault: str, call: str, errors: str
) -> None:
    for name in ("a", "../outside"):
        (disk.data / name).write_bytes(b"a")
    disk.order(fault, 1)
    output = disk.python(
        f"f = os.open('../outside', os.O_RDWR)\nos.{call}\nf = os.open('a', os.O_RDWR)\n"
        + f"try: os.{call}\nexcept OSError as e: print(e.errno)\n" * 2
    )
    assert output.split() == errors.split()


@pytest.mark.real
@pytest.mark.parametrize("heals", [True, False])
def test_a_stalled_sync_blocks_one_thread_and_covers_only_earlier_writes(
    disk: SupervisedDisk, heals: bool
) -> None:
    disk.order("slow", 10**6)
    # SIGCHLD would restart the sync, which would then cover the second write too.
    disk.python(f"""import signal, threading
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
f = open('a', 'wb', 0)
f.write(b'before')
thread = threading.Thread(target=os.fsync, args=(f,), daemon=True)
thread.start()
while os.popen({disk.machine.script("tell")!r}).read().split()[1] == '0': pass
f.write(b'during')
if {heals}: os.system({disk.machine.script("slow", 0)!r}), thread.join()
""")
    assert disk.cut() == ({"a": b"before"} if heals else {})


# --- processes


@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("true", 0),
        ("exit 3", 3),
        ("kill -ABRT $$", -6),
        ("kill -9 $$", -9),
        ("sleep 99 & exit 4", 4),
    ],
)
def test_the_exit_status_is_the_servers(disk: SupervisedDisk, script: str, code: int) -> None:
    with running(disk, "sh", "-c", script) as process:
        assert process.wait(60) == code


@pytest.mark.parametrize("daemon", [False, True])
def test_sigterm_reaches_the_server(disk: SupervisedDisk, daemon: bool) -> None:
    code = f"""import os, signal, socket
launcher = os.getpid()
if {daemon} and os.fork(): os._exit(0)
while {daemon} and os.path.exists(f'/proc/{{launcher}}'): os.sched_yield()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
socket.create_server(('127.0.0.1', 0))
print()
os._exit(signal.sigwait([signal.SIGTERM]))
"""
    with running(disk, *PYTHON, code) as process:
        process.stdout.readline()
        process.terminate()
        assert process.wait(60) == 15
    assert disk.order().listens == 1


def test_a_failed_start_gives_the_reason(disk: SupervisedDisk) -> None:
    # A process can have only one seccomp listener.
    for argv, reason in (
        (["./no"], b"run ./no: No such"),
        ([*disk.prefix, "true"], b"use seccomp"),
    ):
        with running(disk, *argv) as process:
            assert reason in process.stderr.read()
            assert process.wait() == 97


# --- interrupted calls


@pytest.mark.parametrize(
    ("handler", "is_server", "expected"),
    [
        ("signal(SIGALRM, print)", True, [signal.SIGALRM]),
        ("signal(SIGALRM, print)", False, []),
        ("signal(SIGALRM, print), siginterrupt(SIGALRM, False), signal(SIGTERM, print)", True, []),
    ],
)
def test_interruptions_are_reported_if_a_server_lacks_sa_restart(
    disk: SupervisedDisk, tmp_path: Path, handler: str, is_server: bool, expected: list[int]
) -> None:
    report = tmp_path / "interruptions"
    disk.env[control.INTERRUPTIONS] = str(report)
    output = disk.python(f"""import ctypes, socket
from signal import *
print = lambda *arguments: None
{handler}
if {is_server}: socket.create_server(('127.0.0.1', 0))
f, libc = os.open('a', os.O_WRONLY | os.O_CREAT), ctypes.CDLL(None)
supervisor = os.getppid()
if not os.fork():
    time.sleep(0.2), os.kill(supervisor, SIGCONT), os._exit(0)
os.kill(supervisor, SIGSTOP)
setitimer(ITIMER_REAL, 0.02, 0.02)
result = libc.write(f, b'x', 1)
setitimer(ITIMER_REAL, 0)
os.write(1, b'%d' % result)
""")
    assert output == ("1" if "siginterrupt" in handler else "-1")
    assert list(map(int, report.read_text().split() if report.exists() else [])) == expected


# --- choosing the mechanism


@pytest.mark.real
def test_static_and_go_binaries_are_recognized(static: str, tmp_path: Path) -> None:
    skip_unless_available(shutil.which("etcd") is not None, "etcd is missing")
    expected = {static: True, "etcd": True, sys.executable: False, "no such program": False}
    for i, content in enumerate([b"", b"#!/bin/sh\n", Path(static).read_bytes()[:70]]):
        (tmp_path / str(i)).touch(0o755)
        (tmp_path / str(i)).write_bytes(content)
        expected[str(tmp_path / str(i))] = False
    for program, bypasses in expected.items():
        remote = asyncio.run(binaries.remote_program_bypasses_libc(program, LocalShell()))
        assert binaries.local_program_bypasses_libc(program) == remote == bypasses, program


@pytest.mark.slow
@pytest.mark.parametrize("intercept", ["auto", "preload", "seccomp"])
@pytest.mark.parametrize("is_static", [False, True])
def test_a_supervised_server_has_power_losses_but_no_clock_faults(
    static: str, tmp_path: Path, intercept: str, is_static: bool
) -> None:
    program = static if is_static else "true"
    supervised = is_static if intercept == "auto" else intercept == "seccomp"

    async def scenario() -> None:
        own = {"intercept": intercept, "unsynced": "lost"}
        env = LocalEnvironment(EnvironmentOptions(nodes=1, run_dir=tmp_path, own=own))
        env.preload()
        await env.install_library()
        spec = ProcessSpec(name="n1", node="n1", argv=[program])
        started = await env.intercepted(spec)
        assert ("LD_PRELOAD" not in started.env) == supervised
        target = SimpleNamespace(executable=program, why_unsupported=lambda operations: None)
        assert bool(CLOCKS.check(target, env)) == supervised
        if not supervised:
            return
        run = partial(asyncio.to_thread, subprocess.run, cwd=env.data_dir("n1"), check=True)
        await run([*started.argv[:-1], static, "creat", "write", "listen"])
        await env.check_preloaded()
        await run([*started.argv[:-1], "sh", "-c", "for i in a $(seq 20); do echo > $i; done"])
        await env.power_off(["n1"])
        assert set(os.listdir(env.data_dir("n1"))) == {control.STATE_DIR, "a"}
        with pytest.raises(EnvironmentFailed, match="clock faults need"):
            await env.jump_clock("n1", 1)
        env.require_clocks()
        with pytest.raises(UsageError, match="clock faults need"):
            await env.intercepted(spec)

    asyncio.run(scenario())
