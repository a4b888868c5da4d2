"""Logs in with the current password, renews a refused password once, and records refusals.

Repeating a login is safe, because no command of an operation has been sent yet.
"""

import re
import time
from collections.abc import Awaitable, Callable
from typing import Final

import redis.exceptions as rx

from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.inputs.password_command import without_passwords

# A service that verifies tokens may reply to AUTH with a plain ERR.
_ABOUT_LOGIN: Final = re.compile(r"auth|token|password|credential", re.IGNORECASE)


async def log_in(
    address: Address, credentials: Credentials, connect: Callable[[bytes | None], Awaitable[None]]
) -> None:
    """Call `connect` with the password. Raises its errors; a refusal is `AuthenticationError`."""
    command = credentials.command
    for may_renew in (True, False):
        attempt = _Attempt(address, credentials)
        try:
            with attempt as password:
                await connect(password)
                return
        except rx.AuthenticationError as e:
            try:
                is_renewed = may_renew and command and await command.renew(attempt.password)
            finally:  # the caller may time out meanwhile
                attempt.record_refusal()
            if not is_renewed:
                raise attempt.failure(e) from None


def log_in_blocking(
    address: Address, credentials: Credentials, connect: Callable[[bytes | None], object]
) -> None:
    """Like `log_in`, for blocking connections."""
    command = credentials.command
    for may_renew in (True, False):
        attempt = _Attempt(address, credentials)
        try:
            with attempt as password:
                connect(password)
                return
        except rx.AuthenticationError as e:
            if not (may_renew and command and command.renew_blocking(attempt.password)):
                raise attempt.failure(e) from None
            attempt.record_refusal()


class _Attempt:
    """One login with one password."""

    def __init__(self, address: Address, credentials: Credentials) -> None:
        self.password = credentials.current_password or ""
        self._credentials, self._refusals = credentials, credentials.refusals
        self._login = tuple(address), credentials.username, credentials.password
        self._since = time.monotonic_ns() if self._refusals else 0

    def __enter__(self) -> bytes | None:
        return self.password.encode(errors="surrogateescape") or None

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and self._refusals:
            self._refusals.accepted(self._login, time.monotonic_ns())
        elif isinstance(error, rx.RedisError) and self._credentials.command:
            error.args = (without_passwords(str(error), [self.password]),)
            if type(error) is rx.ResponseError and _ABOUT_LOGIN.search(str(error)):
                raise rx.AuthenticationError(str(error)) from None

    def record_refusal(self, problem: str = "") -> None:
        refusals = self._refusals
        if refusals and (refusals.was_accepted(self._login) or not self._credentials.is_guess):
            refusals.refused(self._login, self._since, time.monotonic_ns(), problem)

    def failure(self, error: rx.AuthenticationError) -> rx.AuthenticationError:
        """Record that the login has failed, and return the error to raise."""
        advice = "if the password expires, use --password-command"
        if command := self._credentials.command:
            advice = command.error or "check --user and the output of --password-command"
            vars(error)["advice"] = advice  # for `LoginRefused`
        reply = str(error).rstrip(".")
        self.record_refusal(f"a server refused the harness's login ({reply:.160}); {advice}")
        return error
