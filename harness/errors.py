"""The exceptions of the harness.

    HarnessError            anything that is reported to the user in one line
    ├── UsageError          the user's mistake: exit code USAGE of `harness.verdicts`
    ├── HistoryError        a history that can't be written or read
    └── EnvironmentFailed   a server or the proxy did not do what the run needs: CRASH
        ├── Unreachable     the system could not be reached or started: UNREACHABLE
        │   └── LoginRefused    a server wants another user or password
        ├── NotExecuted     a server refused a command, or never got it
        └── StepIncomplete  a step of the harness itself is half done: nobody else is to blame

What the system under test does wrong is never an exception: it is a verdict.
"""

from __future__ import annotations


class HarnessError(Exception):
    """Base of every error that reaches the user as one line, without a traceback."""


class UsageError(HarnessError):
    """The user's options or input are invalid; the message says how to fix them."""


class HistoryError(HarnessError):
    """A history file can't be written, or is not a history."""


class EnvironmentFailed(HarnessError):
    """A process of the run could not be started, reached or controlled."""


class NotExecuted(EnvironmentFailed):
    """A command definitely had no effect: the server rejected it or never received it. After any
    other error, the command may have taken effect or may do so later.
    """


class StepIncomplete(EnvironmentFailed):
    """The harness could not complete one of its own steps, so later anomalies cannot be blamed on
    the system under test.
    """


class Unreachable(EnvironmentFailed):
    """The system under test could not be reached, or could not be started."""


class LoginRefused(Unreachable):
    """A server rejected the user name or password."""

    @classmethod
    def from_error(cls, who: str, error: BaseException) -> LoginRefused:
        return cls(
            f"{who} rejected the login ({str(error).rstrip('.')}): set the password with "
            "HARNESS_PASSWORD or --password, and the ACL user with --user"
        )


class Interrupted(Exception):
    """Ctrl-C during a run; the message names the history that was kept."""


def error_reason(error: BaseException) -> str:
    """Describe why a request to a server or an environment failed.

    The text appears in histories and verdicts, where an exception's class name would not help the
    reader.
    """
    if isinstance(error, TimeoutError) and not str(error):
        return "timed out"
    return str(error) or "the connection was closed"
