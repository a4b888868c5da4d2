"""A process that outlives the harness for a moment and undoes what the harness could not.

    python -m harness.environments.guard JOURNAL

It reads lines of JSON from its standard input: `{"key": …, "argv": […]}` registers a command,
`{"key": …}` withdraws it, and each line is answered by one. When the input ends, because the
harness has ended in whatever way, the commands that are left are run, the newest first; one that
fails is tried again. The lines are also kept in a journal, which the process locks: one whose lock
is free belongs to a run whose guard was killed too, and whoever finds it does the work
(`clean_leftovers`).
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import secrets
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import IO

from harness.errors import EnvironmentFailed
from harness.inputs.search_path import python_command
from harness.printing import echo

TRIES, TRY_AGAIN_S, COMMAND_S = 5, 1.0, 20.0
SHOWN = 200  # characters of the end of a command, and of what it says
PASSWORD = "HARNESS_PASSWORD"


def journals() -> Path:
    """Return the folder of this user's journals, made if it is missing. Raises OSError if it is
    somebody else's, or a link."""
    folder = Path(tempfile.gettempdir()) / f"harness-guards-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.is_symlink() or folder.stat().st_uid != os.getuid():
        raise PermissionError(
            f"cannot keep cleanup records in {folder}: it is a symbolic link or belongs to another "
            "user; remove it, or set TMPDIR"
        )
    return folder


class Guard:
    """The guard process, as seen by the harness. `password`: of the servers, for its commands,
    which find it in the environment variable `PASSWORD`: journals hold none."""

    def __init__(self, log: Path, *, password: str | None = None) -> None:
        self._log = log
        self._env = None if password is None else {**os.environ, PASSWORD: password}
        self._process: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()

    async def open(self) -> None:
        self._log.parent.mkdir(parents=True, exist_ok=True)
        with self._log.open("wb") as log:
            self._process = await asyncio.create_subprocess_exec(
                *python_command(
                    "harness.environments.guard", str(journals() / f"{secrets.token_hex(8)}.jsonl")
                ),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
                env=self._env,
            )

    async def register(self, key: str, argv: Sequence[str]) -> None:
        """Have a command run when the harness ends; it replaces the one with this key."""
        await self._tell({"key": key, "argv": list(argv)})

    async def withdraw(self, key: str) -> None:
        await self._tell({"key": key})

    async def _tell(self, what: dict[str, object]) -> None:
        process = self._process
        if process is None or process.stdin is None or process.stdout is None:
            raise EnvironmentFailed("the cleanup guard process is not running")
        try:
            async with self._lock, asyncio.timeout(10):
                process.stdin.write(json.dumps(what).encode() + b"\n")
                if not await process.stdout.readline():
                    raise EnvironmentFailed(f"the cleanup guard process exited; see {self._log}")
        except (TimeoutError, OSError) as e:
            raise EnvironmentFailed(
                f"the cleanup guard process did not respond; see {self._log}"
            ) from e

    @property
    def ended(self) -> bool:
        return self._process is not None and self._process.returncode is not None

    async def close(self) -> None:
        """End the guard, which runs the commands that are still registered."""
        process, self._process = self._process, None
        if process is None or process.stdin is None:
            return
        process.stdin.close()
        await process.wait()  # each of its commands has a time limit
        if process.returncode != 0:
            echo(
                f"could not clean up after the run; fix the problem shown in {self._log}, then run "
                "`harness doctor --clean`",
                err=True,
            )


def take_over() -> None:
    """Do what is left of earlier runs; say what could not be done. It is tried once: a server that
    is gone for good must not hold up each run."""
    for line in clean_leftovers(tries=1):
        echo(f"cleaning up after an earlier run: {line}", err=True)


def clean_leftovers(tries: int = TRIES) -> list[str]:
    """Do what is left in the journals of guards that were killed; return what failed, in words."""
    failed: list[str] = []
    for journal in sorted(journals().glob("*.jsonl")):
        with contextlib.suppress(OSError), journal.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises OSError: it is at work
            if journal.stat().st_size == 0:  # its guard is about to lock it
                continue
            left = undo(_registered(file.read().decode().splitlines()), tries)
            failed += [
                f"{said}; later runs retry this cleanup step until you delete {journal}"
                for said in left
            ]
            if not left:
                journal.unlink(missing_ok=True)
    return failed


def in_use() -> str:
    """Return the journals of the guards that are at work, whose runs go on."""
    texts = []
    for journal in sorted(journals().glob("*.jsonl")):
        with contextlib.suppress(OSError), journal.open("r+b") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError:
                texts.append(file.read().decode(errors="replace"))
    return "".join(texts)


def undo(commands: Sequence[Sequence[str]], tries: int = TRIES) -> list[str]:
    """Run commands until each has succeeded, or failed so often; return how those failed, each in a
    line."""
    left = [(argv, "") for argv in commands]
    for attempt in range(tries):
        if attempt and left:
            time.sleep(TRY_AGAIN_S)
        left = [(argv, why) for argv, _ in left if (why := _failure(argv)) is not None]
    return [f"{shlex.join(argv)[-SHOWN:]} {why}" for argv, why in left]


def _registered(lines: Iterable[str]) -> list[Sequence[str]]:
    """Return the commands that are registered after these lines, the newest first."""
    commands: dict[str, list[str]] = {}
    for line in lines:
        with contextlib.suppress(ValueError):  # a line that was cut short
            what = json.loads(line)
            commands.pop(what["key"], None)
            if "argv" in what:
                commands[what["key"]] = what["argv"]
    return list(reversed(commands.values()))


def _failure(argv: Sequence[str]) -> str | None:
    """Run a command; return why it failed, in a line, or None."""
    try:
        with _scratch() as output:  # a pipe would end with what goes on after it
            done = subprocess.run(
                argv, stdout=output, stderr=output, stdin=subprocess.DEVNULL, timeout=COMMAND_S,
                check=False,
            )  # fmt: skip
            if done.returncode == 0:
                return None
            output.seek(0)
            said = output.read().decode(errors="replace").strip().splitlines()
    except (OSError, subprocess.SubprocessError) as e:
        return f"failed: {type(e).__name__}"
    return f"failed with exit code {done.returncode}: {said[-1][:SHOWN] if said else ''}"


def _scratch() -> IO[bytes]:
    """Return a file for output; on a full disk what is written is lost."""
    try:
        return tempfile.TemporaryFile()
    except OSError:
        return Path(os.devnull).open("r+b")


def main() -> None:
    # Ctrl-C and a closed terminal reach the whole group: the end of the input alone counts.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    path = Path(sys.argv[1])
    lines: list[str] = []
    with path.open("xb", buffering=0) as journal:
        fcntl.flock(journal, fcntl.LOCK_EX)
        for line in sys.stdin:
            lines.append(line)
            with contextlib.suppress(OSError):  # a full disk, or the harness has ended
                journal.write(line.encode())
            with contextlib.suppress(OSError):
                print("ok", flush=True)
        left = undo(_registered(lines))
        if not left:
            path.unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        for line in left:
            print(line, file=sys.stderr, flush=True)
    sys.exit(1 if left else 0)


if __name__ == "__main__":
    main()
