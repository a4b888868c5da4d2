"""Tests that fatal errors in a log process make it exit.

This includes SystemExit from a message handler, which uvloop would swallow in a callback.
"""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.real

SCRIPT = """
import asyncio, sys
from targets.memorydb_py.log.messages import Heartbeat
from targets.memorydb_py.log.wire import Connection

class Ends:
    def on_message(self, connection, message):
        raise SystemExit(4)
    def on_connection_lost(self, connection):
        pass

async def main():
    loop = asyncio.get_running_loop()
    server = await loop.create_server(
        lambda: Connection(Ends(), lambda c: None, name="a", accepts=True, nonce=b"1"),
        "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    _, mine = await loop.create_connection(
        lambda: Connection(
            Ends(), lambda c: c.send(Heartbeat(True)), name="a", accepts=False, nonce=b"2"),
        "127.0.0.1", port)
    await asyncio.sleep(5)

if sys.argv[1] == "uvloop":
    import uvloop
    uvloop.run(main())
else:
    asyncio.run(main())
"""


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
def test_system_exit_in_a_message_handler_exits_the_process(loop: str) -> None:
    if loop == "uvloop":
        pytest.importorskip("uvloop")
    done = subprocess.run([sys.executable, "-c", SCRIPT, loop], timeout=30)
    assert done.returncode == 4


@pytest.mark.parametrize("create", [[], ["--create"]])
def test_az_with_an_unwritable_folder_exits_with_one_line_error(
    create: list[str], tmp_path: Path
) -> None:
    """A directory has the name of a file that the log replica writes, so even root fails."""
    (tmp_path / "s1-meta-new").mkdir()
    address = "127.0.0.1:1"  # never bound: a log replica listens only once it has a log
    argv = ["az", "--name", "az1", "--listen", address, "--az", f"az1={address}", *create]
    done = subprocess.run(
        [sys.executable, "-m", "targets.memorydb_py", *argv, "--dir", str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    assert done.returncode == 1
    (line,) = (done.stdout + done.stderr).splitlines()
    assert line.startswith(f"log: can't open {tmp_path}: Is a directory")
