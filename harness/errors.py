"""The exceptions of the harness.

    HarnessError            any error that is reported to the user in one line
    ├── UsageError          invalid options or input: exit code USAGE of `harness.verdicts`
    │   └── DataAtRisk      the run could destroy existing data, and the user has not consented
    ├── HistoryError        a history cannot be written or read
    └── EnvironmentFailed   a server or the proxy failed to do its part: exit code CRASH
        ├── Unreachable     the system could not be reached or started: exit code UNREACHABLE
        │   └── LoginRefused    a server rejected the user name or password
        ├── NotExecuted     a server rejected a command, or never received it
        └── StepIncomplete  the harness did not complete one of its own steps

Incorrect behaviour of the system under test is reported as a verdict, never as an exception.
"""

import contextlib
import re
from collections.abc import Iterator

# The advice for every feature that macOS lacks. `--env docker` is one of those features.
USE_LINUX = "run the harness in a Linux virtual machine (see docs/guides/installing.md)"

# A password may contain an unescaped @ or slash, so it extends to the last @ of the word. It may
# contain spaces too. A URL that was taken for a path has one slash. A login without a colon is a
# password to redis-cli. `re` compiles the pattern on first use.
URL_PASSWORD = (
    r"(?i)(://?[^\s:/\[]*:)(?:\S+|(?!\d+\b)[^\n@]+)(?=@)"
    r"|((?:redis|valkey)s?://?)[^\s:]+(?=@[^\s@]*(?:\s|$))"
    r"|([?&]password=)[^\s&]+"
)


def hide_url_passwords(text: str) -> str:
    """Replace the password of each URL in a text with `(redacted)`."""
    return re.sub(URL_PASSWORD, r"\1\2\3(redacted)", text) if ":/" in text else text


class HarnessError(Exception):
    """Base of every error that reaches the user as one line, without a traceback."""

    def __str__(self) -> str:
        from harness.inputs.known_secrets import conceal

        return conceal(hide_url_passwords(super().__str__()))  # messages quote the user's input


@contextlib.contextmanager
def redacting_errors() -> Iterator[None]:
    """Remove all secrets from the error of a block, which may quote options or programs."""
    try:
        yield
    except HarnessError as e:
        from harness.inputs.known_secrets import redact

        e.args = tuple(redact(each) if isinstance(each, str) else each for each in e.args)
        raise


class UsageError(HarnessError):
    """The user's options or input are invalid; the message says how to fix them."""


class ChoiceRefused(UsageError):
    """The started servers cannot run `choice`, which is `workload=NAME` or `fault=NAME`."""

    def __init__(self, message: str, choice: str = "") -> None:
        super().__init__(message)
        self.choice = choice


class DataAtRisk(UsageError):
    """A run or a fault was refused, because it could destroy the existing data of servers."""


class WrongTarget(UsageError):
    """The servers need another target. `changes` has the new values for fields of the spec."""

    def __init__(self, message: str, **changes: object) -> None:
        super().__init__(message)
        self.changes = changes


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
        advice = getattr(error, "advice", "") or (
            "set the password with HARNESS_PASSWORD or --password, and the ACL user with --user"
        )
        return cls(f"{who} rejected the login ({str(error).rstrip('.')}): {advice}")


class Interrupted(Exception):
    """The user pressed Ctrl-C during a run. The message names the saved history."""


def error_reason(error: BaseException) -> str:
    """Describe why a request to a server or an environment failed.

    The text appears in histories and verdicts, where an exception's class name would not help the
    reader.
    """
    if isinstance(error, TimeoutError) and not str(error):
        return "timed out"
    return str(error) or "the connection was closed"
