"""Runs --password-command, and runs it again when its password expires."""

import asyncio
import atexit
import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from harness.errors import UsageError
from harness.inputs.known_secrets import learn, redact
from harness.lifeline import group_killed_at_exit

TIMEOUT_S: Final = 30.0
# IAM tokens last 15 minutes. An early renewal in the background delays no connection.
MAX_AGE_S: Final = 300.0
# The pause after a renewal doubles while refusals continue, that is, recur within `QUIET_S` of it.
MIN_PAUSE_S, MAX_PAUSE_S, QUIET_S = 0.25, 8.0, 0.5
POLL_S: Final = 0.01
MAX_PASSWORD_BYTES: Final = 1 << 14
MAX_ERROR_CHARS: Final = 300
QUOTED_PREFIX_CHARS: Final = 16  # servers truncate the arguments that they quote
# A failing command may log a token that it never printed, as with `set -x`.
_POSSIBLE_SECRET: Final = re.compile(r"=|(?=[A-Za-z]*\d)[A-Za-z0-9+%]{24}")


class PasswordCommand:
    """The password that a shell command prints. All connections of a run share one instance.

    Attributes:
        passwords: Every password so far. The last is the current password.
        error: Why the latest renewal failed; empty if it succeeded.
    """

    def __init__(self, command: str, now: Callable[[], float] = time.monotonic) -> None:
        """Run the command for the first time. Raises `UsageError`."""
        self.command, self._now = command, now
        self.passwords = [_run(command, ())]
        learn(self.passwords)
        self.error = ""
        self._renewed_at, self._pause_s = now(), 0.0
        self._lock = threading.Lock()
        self._is_renewing = False
        self._start: Callable[[], object] = self._start_thread

    def current(self) -> str:
        """Return the password without waiting. An old password is renewed in the background."""
        password = self.passwords[-1]
        if self._now() - self._renewed_at > MAX_AGE_S:
            self._request(password)
        return password

    async def renew(self, refused: str) -> bool:
        """Try to replace a refused password, and return whether there is a newer password."""
        self._request(refused)
        return self.passwords[-1] != refused or await self.settled() != refused

    async def settled(self) -> str:
        """Return the password after the renewal in flight, if there is one."""
        password = self.current()
        while self._is_pending(password):  # noqa: ASYNC110 - several event loops may wait
            await asyncio.sleep(POLL_S)
        return self.passwords[-1]

    def renew_blocking(self, refused: str) -> bool:
        """Like `renew`, for blocking connections."""
        self._request(refused)
        while self._is_pending(refused):
            time.sleep(POLL_S)
        return self.passwords[-1] != refused

    def delegate(self, request: Callable[[], object]) -> None:
        """In a forked process, `request` renewals from the parent. Pass its reply to `complete`."""
        self._lock, self._is_renewing, self._start = threading.Lock(), False, request

    def complete(self, password: str, error: str) -> None:
        """Store the outcome of a renewal."""
        learn([password])
        with self._lock:
            if password != self.passwords[-1]:
                self.passwords.append(password)
            self.error, self._renewed_at, self._is_renewing = error, self._now(), False

    def _is_pending(self, refused: str) -> bool:
        return self._is_renewing and self.passwords[-1] == refused

    def _request(self, stale: str) -> None:
        with self._lock:
            quiet_s = self._now() - self._renewed_at - self._pause_s
            if self._is_renewing or stale != self.passwords[-1] or quiet_s < 0:
                return
            pause_s = 2 * self._pause_s if quiet_s < QUIET_S else 0
            self._pause_s = min(max(pause_s, MIN_PAUSE_S), MAX_PAUSE_S)
            self._is_renewing = True
        self._start()

    def _start_thread(self) -> None:
        def run() -> None:
            try:
                self.complete(_run(self.command, self.passwords), "")
            except UsageError as e:
                self.complete(self.passwords[-1], str(e))

        threading.Thread(target=run, daemon=True).start()


def without_passwords(message: str, passwords: Sequence[str]) -> str:
    """Redact passwords from an error message, even if the message quotes only their start."""
    for each in filter(None, passwords):
        message = message.replace(each, "(redacted)")
        message = re.sub(rf"{re.escape(each[:QUOTED_PREFIX_CHARS])}\S*", "(redacted)", message)
    return message


def _run(command: str, earlier: Sequence[str]) -> str:
    """Return the password that the command prints. Raises `UsageError`, without any password."""
    try:
        code, output, errors = _execute(command)
    except subprocess.TimeoutExpired:
        raise UsageError(
            f"--password-command did not finish in {TIMEOUT_S:g} s; it must not wait for input"
        ) from None
    except (OSError, ValueError) as e:
        raise UsageError(f"--password-command could not be started: {e}") from None
    password = output.decode(errors="surrogateescape").strip()
    if code:
        problem = f"exited with code {code}"
    elif not password:
        problem = "printed no password"
    elif not password.isprintable() or len(output) > MAX_PASSWORD_BYTES:
        problem = "must print only the password, as one line of text"
    else:
        return password
    secrets = [*earlier, *password[:MAX_PASSWORD_BYTES].splitlines()]
    words = without_passwords(redact(errors.decode(errors="replace")), secrets).split()
    message = " ".join("(redacted)" if _POSSIBLE_SECRET.search(each) else each for each in words)
    detail = f": {message[-MAX_ERROR_CHARS:]}" if message else "; try it in a shell"
    raise UsageError(f"--password-command {problem}{detail}")


def _execute(command: str) -> tuple[int, bytes, bytes]:
    """Return the exit code, stdout and stderr. An unfinished command is killed with its group."""
    with subprocess.Popen(
        ["/bin/sh", "-c", command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:

        def kill() -> None:
            with contextlib.suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)

        atexit.register(kill)  # the harness does not wait for a renewal before it exits
        try:
            with group_killed_at_exit(process.pid):
                output, errors = process.communicate(timeout=TIMEOUT_S)
        except BaseException:
            kill()
            raise
        finally:
            atexit.unregister(kill)
    return process.returncode, output, errors
