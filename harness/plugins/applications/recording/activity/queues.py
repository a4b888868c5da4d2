"""Tracks when the consumers of a queue made progress, and what interrupted them."""

from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.inputs.known_secrets import redactors
from harness.plugins.applications.history.client_activity import QueueActivity
from harness.plugins.applications.recording.activity.spans import Clock

MAX_NAME_BYTES: Final = 200
# A consumer's next attempt counts as due for at least this long after its last attempt.
MIN_DUE_NS: Final = 250_000_000
FAILURE_STEP_NS: Final = 100_000_000  # of a rapid series of failures, one per step is stored


def name_text(name: bytes) -> str:
    """Return the name of a key or channel as printable text of bounded length."""
    if len(name) > MAX_NAME_BYTES:
        name = redactors().own(name)  # a part of a secret is not recognized later
    text = name[:MAX_NAME_BYTES].decode(errors="backslashreplace")
    return text if text.isprintable() else text.encode("unicode_escape").decode()


class Call(msgspec.Struct, gc=False):
    """Where and when a command, script or transaction was executed.

    Attributes:
        returned: When the reply arrived or, without a reply, when the connection ended.
    """

    connection: int
    node: str
    database: int
    called: int
    returned: int


class Failure(NamedTuple):
    """A failed attempt to consume. `is_broken`: the client did not cancel it by choice."""

    called: int
    ended: int
    is_broken: bool = True
    timeout: int = 0


class Consumers:
    """The clients that consume from one key; see `QueueActivity` for the attributes."""

    def __init__(self) -> None:
        self.command = b""
        self.attempts = self.first = self.last = self.pause = self.comeback = self.connection = 0
        self._failures: list[Failure] = []
        self._interrupted = 0
        # This pause counts only if the consumer resumes; otherwise it may be part of a stall.
        self._pause_before_failure = 0

    def progressed(self, name: bytes, call: Call) -> None:
        """Record that a client received an item, or found that none was due."""
        if self._interrupted:
            self.comeback = max(self.comeback, call.called - self._interrupted)
            self.pause = max(self.pause, self._pause_before_failure)
        elif self.last and call.called - self.last > self.pause:
            self.pause = call.called - self.last
        self.attempts += 1
        self.command, self.connection, self._interrupted = name, call.connection, 0
        self.first = self.first or call.called
        if call.returned > self.last:
            self.last = call.returned

    def failed(self, name: bytes, failure: Failure) -> None:
        self.attempts += 1
        self.command, self.first = name, self.first or failure.called
        if self.last and not self._interrupted:
            self._pause_before_failure = failure.called - self.last
        if not self._interrupted or failure.ended - self._failures[-1].called >= FAILURE_STEP_NS:
            self._failures.append(failure)
        self._interrupted = self._interrupted or failure.ended

    def connection_failed(self, time: int) -> None:
        """Record a failure of the last consumer's connection, unless that consumer had finished."""
        if not self._interrupted and time - self.last <= max(2 * self.pause, MIN_DUE_NS):
            self._failures.append(Failure(time, time))
            self._interrupted = time

    def have_failed_since(self, time: int) -> bool:
        return bool(self._failures) and self._failures[-1].ended >= time

    def with_failures(self, wait: QueueActivity, clock: Clock) -> QueueActivity:
        """Complete a wait at the end: a hung attempt is known only when its connection ends."""
        until = wait.resumed or wait.deleted
        failures = [
            each
            for each in self._failures
            if clock(each.ended) >= wait.last and (until is None or clock(each.called) < until)
        ]
        if broken := [each.ended for each in failures if each.is_broken]:
            wait = replace(wait, interrupted=clock(min(broken)), retried=max(broken) - min(broken))
        if hung := [each for each in failures if each.called < each.ended]:
            longest = max(hung, key=lambda each: each.ended - each.called)
            since, until = clock(longest.called), clock(longest.ended)
            wait = replace(wait, hung_since=since, hung_until=until, timeout=longest.timeout)
        return wait
