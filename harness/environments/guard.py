"""The guard: a process that cleans up after the harness, even if the harness is killed.

    python -m harness.environments.guard JOURNAL

The guard reads JSON lines from stdin and acknowledges each. `{"key": …, "argv": […]}` registers a
cleanup command, and `{"key": …}` withdraws it. When stdin ends, because the harness has exited for
any reason, the guard runs the remaining commands, newest first, and retries those that fail.

The lines are also appended to a journal, which the guard keeps locked. An unlocked journal thus
belongs to a run whose guard was killed too, and a later run executes it (`clean_leftovers`).
"""

import contextlib
import fcntl
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import IO

from harness.errors import EnvironmentFailed
from harness.inputs.search_path import python_command

TRIES, RETRY_DELAY_S, COMMAND_TIMEOUT_S = 5, 1.0, 20.0
MAX_SHOWN_CHARS = 200  # how much of a failed command, and of its output, is printed
# the environment variable that passes the servers' password
PASSWORD = "HARNESS_PASSWORD"
_attempted: set[Path] = set()  # the journals that this process has executed


def journal_directory() -> Path:
    """Return this user's directory for journals of cleanup commands, creating it if necessary.

    Raises OSError if it belongs to another user or is a symbolic link.
    """
    folder = Path(tempfile.gettempdir()) / f"harness-guards-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    # The commands in journals are executed, so no other user may be able to plant a journal.
    if folder.is_symlink() or folder.stat().st_uid != os.getuid():
        raise PermissionError(
            f"cannot keep cleanup records in {folder}: it is a symbolic link or belongs to another "
            "user; remove it, or set TMPDIR"
        )
    return folder


class Guard:
    """The harness's handle to the guard, the process that cleans up after the harness exits.

    The servers' `password` reaches cleanup commands in the environment variable `PASSWORD`, so that
    it never appears in the journal, the file that lists those commands.
    """

    def __init__(self, log: Path, *, password: str | None = None) -> None:
        import asyncio  # not at module level, where it would double the guard's start-up time

        self._log = log
        self._env = None if password is None else {**os.environ, PASSWORD: password}
        self._process: asyncio.subprocess.Process | None = None
        self._lock = asyncio.Lock()

    async def open(self) -> None:
        import asyncio
        import secrets

        self._log.parent.mkdir(parents=True, exist_ok=True)
        with self._log.open("wb") as log:
            self._process = await asyncio.create_subprocess_exec(
                *python_command(
                    "harness.environments.guard",
                    str(journal_directory() / f"{secrets.token_hex(8)}.jsonl"),
                ),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                # so that signals to the harness's process group miss the guard
                start_new_session=True,
                env=self._env,
            )

    async def register(self, key: str, argv: Sequence[str]) -> None:
        """Register a command to run when the harness exits, replacing any with the same key."""
        await self._send({"key": key, "argv": list(argv)})

    async def withdraw(self, key: str) -> None:
        await self._send({"key": key})

    async def _send(self, message: dict[str, object]) -> None:
        import asyncio

        process = self._process
        if process is None or process.stdin is None or process.stdout is None:
            raise EnvironmentFailed("the cleanup guard process is not running")
        try:
            # The lock pairs each message with its acknowledgement.
            async with self._lock, asyncio.timeout(10):
                process.stdin.write(json.dumps(message).encode() + b"\n")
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
        """Stop the cleanup process, which first runs the commands that are still registered."""
        from harness.printing import echo

        process, self._process = self._process, None
        if process is None or process.stdin is None:
            return
        process.stdin.close()
        await process.wait()  # no timeout is needed: each cleanup command has its own
        if process.returncode != 0:
            echo(
                f"could not clean up after the run; fix the problem shown in {self._log}, then run "
                "`harness doctor --clean`",
                err=True,
            )


def clean_earlier_runs() -> None:
    """Run the cleanup that earlier runs left unfinished, and print the outcome.

    A process tries each command once, so that a removed server does not delay every run.
    """
    from harness.printing import echo

    for line in clean_leftovers(1, lambda done: echo(done, err=True), skip=_attempted):
        echo(f"cleaning up after an earlier run: {line}", err=True)


def clean_leftovers(
    tries: int = TRIES,
    on_cleaned: Callable[[str], None] = lambda _: None,
    skip: Iterable[Path] = (),
) -> list[str]:
    """Run the cleanup commands that killed cleanup processes left in their journal files.

    Returns a message for each failure. `on_cleaned` receives a message for each repaired run.
    """
    failed: list[str] = []
    for journal in sorted({*journal_directory().glob("*.jsonl")} - {*skip}):
        with contextlib.suppress(OSError), journal.open("r+b") as file:
            # Raises OSError, which skips this journal file, if a live cleanup process holds its
            # lock.
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # A new cleanup process has created the file, but not locked it yet.
            if journal.stat().st_size == 0:
                continue
            _attempted.add(journal)
            commands = _pending_commands(file.read().decode().splitlines())
            remaining = run_cleanup_commands([*commands.values()], tries)
            if commands and not remaining:
                on_cleaned(f"cleaned up after an earlier run: {', '.join(commands)}")
            failed += [
                f"{failure}; later runs retry this cleanup step until you delete {journal}"
                for failure in remaining
            ]
            if not remaining:
                journal.unlink(missing_ok=True)
    return failed


def live_journal_text() -> str:
    """Return the concatenated journal files of all cleanup processes that are still running."""
    texts = []
    for journal in sorted(journal_directory().glob("*.jsonl")):
        with contextlib.suppress(OSError), journal.open("r+b") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError:
                texts.append(file.read().decode(errors="replace"))
    return "".join(texts)


def run_cleanup_commands(commands: Sequence[Sequence[str]], tries: int = TRIES) -> list[str]:
    """Run each command until it succeeds, at most `tries` times. Return a line for each failure."""
    remaining = [(argv, "") for argv in commands]
    for attempt in range(tries):
        if attempt and remaining:
            time.sleep(RETRY_DELAY_S)
        remaining = [
            (argv, reason) for argv, _ in remaining if (reason := _run_command(argv)) is not None
        ]
    return [
        f"{shlex.join(_redact(word, argv) for word in argv)[-MAX_SHOWN_CHARS:]} {reason}"
        for argv, reason in remaining
    ]


def _redact(text: str, argv: Sequence[str]) -> str:
    """Remove the secrets of a failed command, and of its environment, from a text."""
    from harness.inputs.known_secrets import learn, redact  # only after a failure, to start quickly
    from harness.inputs.secret_rule import secrets_in_command

    learn(word[start:end] for word in argv for start, end in secrets_in_command(word))
    return redact(text)


def _pending_commands(lines: Iterable[str]) -> dict[str, list[str]]:
    """Replay journal lines and return the commands that were not withdrawn, newest first."""
    commands: dict[str, list[str]] = {}
    for line in lines:
        with contextlib.suppress(ValueError):  # a truncated line
            message = json.loads(line)
            commands.pop(message["key"], None)
            if "argv" in message:
                commands[message["key"]] = message["argv"]
    return dict(reversed(commands.items()))


def _run_command(argv: Sequence[str]) -> str | None:
    """Run a command. Return a one-line error message, or None on success."""
    try:
        # Output goes to a file: a pipe would stay open as long as any daemon that the command
        # starts.
        with _open_output_file() as output:
            done = subprocess.run(
                argv,
                stdout=output,
                stderr=output,
                stdin=subprocess.DEVNULL,
                timeout=COMMAND_TIMEOUT_S,
                check=False,
            )
            if done.returncode == 0:
                return None
            output.seek(0)
            tail = _redact(output.read().decode(errors="replace"), argv).strip().splitlines()
    except (OSError, subprocess.SubprocessError) as e:
        return f"failed: {type(e).__name__}"
    return f"failed with exit code {done.returncode}: {tail[-1][:MAX_SHOWN_CHARS] if tail else ''}"


def _open_output_file() -> IO[bytes]:
    """Return a temporary file for output, or /dev/null if none can be created."""
    try:
        return tempfile.TemporaryFile()
    except OSError:
        return Path(os.devnull).open("r+b")


def main() -> None:
    # Ctrl-C and a closed terminal signal the whole process group. Ignore them: only the end of
    # stdin stops this process.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    path = Path(sys.argv[1])
    lines: list[str] = []
    with path.open("xb", buffering=0) as journal:
        fcntl.flock(journal, fcntl.LOCK_EX)
        for line in sys.stdin:
            lines.append(line)
            with contextlib.suppress(OSError):  # cleanup must still run if the disk is full
                journal.write(line.encode())
            # the harness may have exited
            with contextlib.suppress(OSError):
                print("ok", flush=True)
        remaining = run_cleanup_commands([*_pending_commands(lines).values()])
        if not remaining:
            path.unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        for line in remaining:
            print(line, file=sys.stderr, flush=True)
    sys.exit(1 if remaining else 0)


if __name__ == "__main__":
    main()
