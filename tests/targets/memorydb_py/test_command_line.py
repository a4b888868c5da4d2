"""Tests the startup errors of manually started processes of the reference MemoryDB."""

import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.environments.ports import PortReservations
from tests.support.disks import mounted_disk
from tests.support.exploration import soak
from tests.support.memorydb.command_line import usage_error_of


def run_process_to_exit(*argv: str, **env: str) -> subprocess.CompletedProcess[str]:
    """Run a reference MemoryDB process that should exit at once, and return its result."""
    command = [sys.executable, "-m", "targets.memorydb_py", *argv]
    return subprocess.run(
        command, env=os.environ | env, capture_output=True, text=True, timeout=30, check=False
    )


INVALID = {
    "node --name n1 --listen 127.0.0.1:1 --option backoff-ms=1": "must be at least",
    "node --name n1 --listen 127.0.0.1:1 --option nosuch=1": (
        "nosuch: unknown option for a memorydb node; choose from: lease-ms"
    ),
    "node --name n1 --listen 127.0.0.1:1 --option leese=3": "did you mean lease-ms?",
    "az --name az9 --listen 127.0.0.1:1 --az az1=127.0.0.1:2": "the one being started, az9",
    "az --name az1 --listen nowhere": "expected HOST:PORT",
}


@pytest.mark.parametrize("command", INVALID)
def test_invalid_arguments_of_a_process_print_one_line(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert INVALID[command] in usage_error_of(capsys, *command.split())


@pytest.mark.real
def test_a_process_with_invalid_arguments_exits_without_a_traceback(tmp_path: Path) -> None:
    done = run_process_to_exit("az", "--name", "az1", "--listen", "nowhere", "--dir", str(tmp_path))
    assert done.returncode == 2
    assert "expected HOST:PORT" in done.stderr.splitlines()[-1]
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("argv", "reason"),
    [
        (["az", "--name", "az1", "--listen", ":7001"], "expected HOST:PORT"),
        (["az", "--name", "az1", "--listen", "0.0.0.0:7001"], "--secret-file is required"),
        (["az", "--name", "az1", "--listen", "[::]:7001"], "--secret-file is required"),
        (["node", "--name", "n1", "--listen", "0.0.0.0:7001"], "--password-file is required"),
        (
            ["node", "--name", "n1", "--listen", "127.0.0.1:7001", "--option", "requirepass=x"],
            "use --password-file",
        ),
        (
            ["node", "--name", "n1", "--listen", "127.0.0.1:7001", "--password-file", "none"],
            "none: No such file or directory",
        ),
        (
            ["node", "--name", "n1", "--listen", "127.0.0.1:7001", "--az", "az1=7001"],
            "expected HOST:PORT",
        ),
    ],
)
def test_unsafe_configuration_is_refused_with_one_line_error(
    argv: list[str], reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert reason in usage_error_of(capsys, *argv)


@pytest.fixture
def mounted() -> Iterator[Callable[[str], Path]]:
    """Yield a function that mounts a small full or read-only disk and returns a folder on it."""

    def make(state: str) -> Path:
        disk = disks.enter_context(mounted_disk(16))
        folder = disk / "there"
        folder.mkdir()
        if state == "full":
            with contextlib.suppress(OSError), (disk / "big").open("wb", 0) as big:
                while True:
                    big.write(bytes(4096))
        else:
            subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        return folder

    with contextlib.ExitStack() as disks:
        yield make


@pytest.fixture
def azs() -> Iterator[list[str]]:
    """Yield --az arguments for three reserved ports on which nothing listens."""
    ports = PortReservations()
    yield [word for n in (1, 2, 3) for word in ("--az", f"az{n}=127.0.0.1:{ports.take()}")]
    ports.close()


# By type of process, the option that names the folder to which it writes.
WRITABLE_FOLDER_OPTION = {"az": "--dir", "snapshotter": "--snapshots", "objects": "--snapshots"}


@pytest.mark.real
@pytest.mark.parametrize(
    ("role", "state", "reason"),
    [
        ("az", "full", "No space left on device"),
        soak("az", "read-only", "Read-only file system"),
        ("az", "a file", "not a directory"),
        ("az", "below a file", "Not a directory"),
        ("snapshotter", "read-only", "Read-only file system"),
        soak("objects", "full", "No space left on device"),
    ],
)
def test_unwritable_directory_exits_with_one_line_error(
    role: str,
    state: str,
    reason: str,
    tmp_path: Path,
    mounted: Callable[[str], Path],
    azs: list[str],
) -> None:
    option = WRITABLE_FOLDER_OPTION[role]
    if state.endswith("file"):
        (tmp_path / "file").touch()
        folder = tmp_path / "file" / "new" if state.startswith("below") else tmp_path / "file"
    else:
        folder = mounted(state)
    elsewhere = [] if option == "--dir" else ["--dir", str(tmp_path)]
    argv = ["--name", "az1", "--listen", "127.0.0.1:0", *azs, *elsewhere]
    done = run_process_to_exit(role, *argv, option, str(folder))
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr == f"{option} {folder}: {reason}\n"


@pytest.mark.real
def test_node_missing_snapshots_exits_with_one_line_error(
    tmp_path: Path, mounted: Callable[[str], Path], azs: list[str]
) -> None:
    """If the node started without its snapshots, it would mistake the shard for a new one."""
    folder = mounted("read-only") / "mistyped"
    argv = ["--name", "n1", "--listen", "127.0.0.1:0", *azs, "--dir", str(tmp_path)]
    done = run_process_to_exit("node", *argv, "--snapshots", str(folder))
    assert done.returncode == 1
    assert done.stderr == f"--snapshots {folder}: Read-only file system\n"


@pytest.mark.real
@pytest.mark.parametrize("role", ["node", "az", "objects"])
def test_port_in_use_exits_with_one_line_error(role: str, tmp_path: Path, azs: list[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        folders = ["--dir", str(tmp_path), "--snapshots", str(tmp_path / "objects")]
        argv = ["--name", "az1", "--listen", address, *azs, *folders, "--create"]
        done = run_process_to_exit(role, *argv)
    assert done.returncode == 1
    assert done.stderr == f"--listen {address}: address already in use\n"


@pytest.mark.real
def test_remote_access_is_allowed_when_secrets_are_set(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("shared\n")
    ports = PortReservations()
    address = f"0.0.0.0:{ports.take()}"
    argv = ["az", "--name", "az1", "--listen", address, "--secret-file", str(tmp_path / "secret")]
    argv += ["--az", f"az1={address}", "--dir", str(tmp_path), "--create"]
    command = [sys.executable, "-m", "targets.memorydb_py", *argv]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert "log: 1 records" in process.stdout.readline()
        process.kill()
    ports.close()
