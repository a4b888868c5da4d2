"""Starts and stops a user's application or driver as a subprocess.

The program gets its own process group, which is terminated as a whole, because a test suite may
start workers. No shell is involved, so arguments mean the same wherever the command is typed. The
program inherits the user's working directory.
"""

import asyncio
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from harness.errors import UsageError
from harness.inputs.known_secrets import learn, redactors
from harness.inputs.redacted_log import RedactedLog
from harness.inputs.secret_rule import secrets_in_environment

# The time that a program gets to exit after its stdin is closed, before SIGTERM.
STDIN_CLOSE_GRACE_S: Final = 1.0
SIGTERM_GRACE_S: Final = 5.0  # The time that a program gets to exit after SIGTERM, before SIGKILL.
# The limits of the output that a report shows from the end of the program's log.
MAX_TAIL_LINES, MAX_TAIL_LINE_CHARS, MAX_TAIL_BYTES = 8, 240, 1 << 16
_ANSI_ESCAPE: Final = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
# The padding with which a program such as pytest fills a line to the terminal width.
_LINE_PADDING: Final = re.compile(r"^=+ | =+$|(?<= ) +")
# Without a terminal, pytest would truncate its summary lines.
_TERMINAL_WIDTH_VARIABLES: Final = {"COLUMNS": "200"}

# Given a process group and a flag, enables or disables killing that group when the harness exits.
Guard = Callable[[int, bool], Awaitable[None]]


def split_command_line(command: str, flag: str) -> Sequence[str]:
    """Split a command line into the program and its arguments.

    Raises `UsageError`, which names the option `flag`, if the command is empty or malformed.
    """
    try:
        argv = shlex.split(command)
    except ValueError as e:
        raise UsageError(f"{flag} {command}: {e}") from e
    if not argv:
        raise UsageError(f"{flag}: the command is empty")
    return argv


def find_executable(command: str, flag: str) -> str:
    """Return the path of a command's executable.

    Raises `UsageError`, which names the option `flag`, if it is not found.
    """
    name = split_command_line(command, flag)[0]
    found = shutil.which(name)
    if found is None:
        raise UsageError(
            f"{flag}: cannot run {name!r}: program not found. For a program in a virtual "
            "environment, use its full path or activate the environment. For a shell builtin, "
            "use sh -c '…'"
        )
    return found


class UserProgram:
    """A user's command line, which can be run repeatedly.

    Args:
        command: The command line.
        log: The file for the program's output.
        environment: The program's environment variables.
        guard: Arranges for the program's process group to be killed if the harness exits.
        flag: The option to name in error messages.

    Attributes:
        hide: Redacts the run's secrets from the output.
    """

    def __init__(
        self,
        command: str,
        log: Path,
        environment: Mapping[str, str],
        guard: Guard,
        flag: str,
        password: str | None,
    ) -> None:
        self._argv = [find_executable(command, flag), *split_command_line(command, flag)[1:]]
        self._log_path, self._guard, self._flag = log, guard, flag
        self._env = {**_TERMINAL_WIDTH_VARIABLES, **environment}
        learn([password, *secrets_in_environment(environment)])

    async def run(self) -> int:
        """Run the program and return its exit code. Cancellation terminates the program."""
        async with self.started() as process:
            return await process.wait()

    @contextlib.asynccontextmanager
    async def started(self, *, talks: bool = False) -> AsyncIterator[asyncio.subprocess.Process]:
        """Start the program, and terminate it when the block exits.

        With `talks`, stdin and stdout are pipes, and only stderr is logged.
        """
        self._log_path.parent.mkdir(parents=True, exist_ok=True)
        pipe, none = subprocess.PIPE, subprocess.DEVNULL
        log = RedactedLog(self._log_path, lambda: redactors().output)
        try:
            with log as output:
                process = await asyncio.create_subprocess_exec(
                    *self._argv,
                    stdin=pipe if talks else none,
                    stdout=pipe if talks else output,
                    stderr=output,
                    env=self._env,
                    start_new_session=True,
                )
        except OSError as e:
            raise UsageError(f"{self._flag}: cannot run {self._argv[0]!r}: {e.strerror}") from e
        try:
            await self._guard(process.pid, True)
            yield process
        finally:
            await _terminate(process)
            log.finish()
            await self._guard(process.pid, False)

    def log(self, line: bytes) -> None:
        """Append a line to the program's log, with the secrets redacted."""
        with self._log_path.open("ab") as log:
            log.write(redactors().output(line))

    def output_tail(self) -> list[str]:
        """Return the last lines of the program's log, without colour codes."""
        with contextlib.suppress(OSError), self._log_path.open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - MAX_TAIL_BYTES))
            text = _ANSI_ESCAPE.sub("", log.read().decode(errors="replace"))
            lines = [_LINE_PADDING.sub("", line.strip()) for line in text.splitlines()]
            return [line[:MAX_TAIL_LINE_CHARS] for line in lines if line][-MAX_TAIL_LINES:]
        return []


async def _terminate(process: asyncio.subprocess.Process) -> None:
    """Terminate a process if it is still running, and always kill its process group."""
    if process.stdin is not None:
        process.stdin.close()
        await _wait_for_exit(process, STDIN_CLOSE_GRACE_S)
    if process.returncode is None:
        _signal_process_group(process.pid, signal.SIGTERM)
        await _wait_for_exit(process, SIGTERM_GRACE_S)
    # Kill the group even after a clean exit, because the program may have left workers running.
    _signal_process_group(process.pid, signal.SIGKILL)
    await process.wait()


async def _wait_for_exit(process: asyncio.subprocess.Process, limit_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await process.wait()


def _signal_process_group(group: int, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, number)
