"""Detects pre-existing keys and foreign clients on servers that the run did not start."""

import asyncio
import re
from collections import Counter
from functools import partial
from typing import Final

import redis.exceptions as rx
from msgspec import structs

from harness.environments.protocol import CanStart, ServesApplications
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.proxy.redirections import REDIRECTIONS
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import TRAFFIC
from harness.plugins.applications.recording.operations import Recording
from harness.plugins.applications.running.bypass import BypassProbe
from harness.plugins.applications.running.unrecorded_writes import (
    blind_spot_of,
    exceeds_background,
    unexamined,
)
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply
from harness.redis.client.connection import configured_for
from harness.redis.probes.existing_keys import ExistingKeys, collect_existing_keys
from harness.running.context import RunContext

REPLY_TIMEOUT_S: Final = 2.0  # The timeout for a server's reply to the harness's own commands.
# Matches a node's address in a reply such as that to CLUSTER SLOTS.
_HOST_AND_PORT: Final = re.compile(rb"\n([\w.-]+)\r\n(?::|\$\d\r\n)(\d+)\r")


class ForeignActivityTracker:
    """Tracks the data and writes on existing servers that are not the application's.

    Args:
        run: The current run.
        others: The probe that detects writes which bypass the recorder.
        existing: The keys that existed before the application started; None if unknown.
    """

    def __init__(self, run: RunContext, others: BypassProbe, existing: ExistingKeys | None) -> None:
        self._run, self._bypass_probe, self._existing = run, others, existing
        self._background = UnrecordedTrafficSeen()
        self._background_s = 1.0

    async def measure_background(self, seconds: float) -> None:
        """Sample the other clients' traffic. The application must not be running."""
        probe = new_bypass_probe(self._run)
        async with probe.watched():
            await asyncio.sleep(seconds)
            self._background, self._background_s = await probe.seen({}, {}, ()), seconds
        if self._run.spec.application_services and not self._background.written:
            self._background = UnrecordedTrafficSeen()  # an idle client may be a paused service

    @property
    def began_empty(self) -> bool:
        """Whether the servers certainly had no keys when the application started."""
        return self._existing is not None and not any(self._existing.values())

    def before(self, recording: Recording) -> dict[str, list[str]] | None:
        """Return the keys that the application used and that existed before the run, by database.

        Returns None if these keys are not known.
        """
        if self._existing is None:
            return None
        if self.began_empty:
            return {}
        if recording.keys is None:
            return None
        found: dict[str, list[str]] = {}
        for database, key in recording.keys:
            name = key.decode("latin-1")
            if name in self._existing.get(database, ()):
                found.setdefault(str(database), []).append(name)
        return found

    async def others(self, recording: Recording, *, whole: bool) -> UnrecordedTrafficSeen:
        """Return the writes that reached the servers without passing through the recorder.

        Args:
            recording: The application's recorded traffic.
            whole: Whether the recording is complete. If not, unrecorded writes cannot be attributed
                to other clients.
        """
        if not whole:
            return UnrecordedTrafficSeen(
                untold="some of the application's traffic was not recorded"
            )
        # The harness's own DEL commands bypass the recorder too, and must not count as foreign.
        own = Counter({(node, b"DEL"): count for node, count in self._run.tried.items()})
        seen = await self._bypass_probe.seen(
            recording.executed + own, recording.unanswered, recording.seen.scripts.values()
        )
        if seen.untold:
            self._run.note(unexamined(seen.untold))
        elif not self._bypass_probe.has_compared:
            self._run.note(unexamined("no server reports that it is a primary"))
        scale = self._run.now() / 1e9 / self._background_s
        if seen.written and (address := self._foreign_redirection()) is not None:
            what = (
                f"a server redirected the application to {address}, which bypasses the recorder, "
                f"and unrecorded writes reached {', '.join(seen.written)}; they were not checked"
            )
            self._run.note(structs.replace(blind_spot_of(seen), what=what))
        elif exceeds_background(seen, self._background, scale, recording.unanswered.total()):
            self._run.note(blind_spot_of(seen))
        return seen

    def _foreign_redirection(self) -> str | None:
        """Return the first address in a redirection or a topology that bypasses the recorder."""
        if self._run.spec.application_services:  # the real addresses lead to the recorder
            return None
        env = self._run.env
        assert isinstance(env, ServesApplications)
        public = {"{}:{}".format(*env.public_address(node)) for node in env.nodes}
        direct = {"{}:{}".format(*env.control_address(node)) for node in env.nodes}
        for frame in frames.read(self._run.folder.path / TRAFFIC):
            if frame.kind == frames.REPLY and frame.data.startswith(REDIRECTIONS):
                address = frame.data.split()[-1].decode(errors="replace")
                if address not in public:
                    return address
            elif frame.kind == frames.REPLY and frame.data.startswith(b"*"):
                for host_and_port in _HOST_AND_PORT.findall(frame.data):
                    if (address := b":".join(host_and_port).decode()) in direct:
                        return address
        return None


async def track_foreign_activity(
    run: RunContext, env: ServesApplications
) -> ForeignActivityTracker | None:
    """List the existing keys and start detecting unrecorded writes, before the application runs.

    Returns None if the run started the servers itself; see `started_servers`.
    """
    if isinstance(env, CanStart):
        return None
    bypass_probe = new_bypass_probe(run)
    await run.undo.enter_async_context(bypass_probe.watched())
    run.before_fault = bypass_probe.before_fault
    existing: ExistingKeys | None = {}
    for node in env.nodes if run.target.leaderless else run.target.topology().primaries:
        connection = control_connection(run, node)
        try:
            await connection.open()
            if existing is not None and not await collect_existing_keys(connection, existing):
                existing = None
        except ConnectFailed, rx.RedisError, OSError, WrongReply:
            existing = None
        finally:
            await connection.close()
    return ForeignActivityTracker(run, bypass_probe, existing)


def control_connection(run: RunContext, node: str) -> RedisConnection:
    """Return an unopened connection to a node that no network fault affects."""
    address, credentials = run.env.control_address(node), run.target.options.credentials
    return configured_for(run.target, RedisConnection(address, credentials, REPLY_TIMEOUT_S))


def new_bypass_probe(run: RunContext) -> BypassProbe:
    assert isinstance(run.env, ServesApplications)

    def is_distinct(node: str) -> bool:
        has_fixed_names = isinstance(run.env, CanStart) or run.target.leaderless
        return has_fixed_names or node in run.target.topology().primaries

    connect = partial(control_connection, run)
    return BypassProbe(run.env.nodes, connect, run.env.origins, is_distinct)
