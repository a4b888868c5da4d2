"""Sends single operations to chosen nodes, and repeats attempts until the recovery deadline."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Hashable, Mapping
from typing import Final

from harness.errors import EnvironmentFailed
from harness.formats.run_history import read_run_history
from harness.generators import seconds
from harness.history.event_types.observations import RECOVERY, BlindSpot, Service, ServiceExamined
from harness.history.events import Doubt
from harness.history.operations import Op, is_client_error
from harness.history.values.keyed_values import key_of
from harness.running.context import RunContext
from harness.running.execution.examination.refusals import Refusals
from harness.running.execution.interpreter import crashed_completion
from harness.running.execution.worker import Worker
from harness.running.healing import exclude_stopped_nodes, recovery_limit
from harness.workloads.base import is_list

# The final reads can outlast the recovery deadline. A failure must still persist for this long.
MIN_WAIT_S: Final = 5.0
FIRST_PAUSE_S, MAX_PAUSE_S = 0.05, 2.0
MAX_PROBLEMS, MAX_PROBLEM_CHARS = 3, 250  # a line of the history has a size limit


async def can_examine(run: RunContext) -> bool:
    """Return False for a run that already cannot be valid."""
    await exclude_stopped_nodes(run)
    if run.recovery_failed or not run.recorder.any_succeeded:
        return False
    try:
        return "dead" not in [await run.env.state(node) for node in run.target.current_members]
    except EnvironmentFailed as e:  # for example, a container was removed
        run.note(Doubt(what=f"the nodes could not be examined: {e}"))
        return False


def all_nodes_serve(run: RunContext) -> bool:
    """Return whether every node promises the same consistency as a primary."""
    return run.target.leaderless or run.target.features.any_node


class Examiner:
    """The clients of one examination.

    Attributes:
        recorded: The history before the examination.
        succeeded: The kinds of operation that succeeded in that history.
        has_numbered_keys: Whether the workload's values are [key, …], where any integer is a valid
            key. The harness does not understand other values, so they cannot prove a violation.
    """

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._workers: dict[str | None, Worker] = {}
        run.recorder.flush()
        self.recorded, _ = read_run_history(run.folder.history)
        self.succeeded = {pair.invoke.f for pair in self.recorded.table.succeeded().examples()}
        # A subclass inherits `any_key`, but may generate other values.
        values = (pair.invoke.value for pair in self.recorded.table.examples("key"))
        self.has_numbered_keys = run.workload.any_key and all(
            is_list(value, 2) and type(value[0]) is int for value in values
        )
        self._refusals = Refusals(self.recorded, self._key_of, run.workload.reads)
        self._limit = recovery_limit(run)
        self._since = run.now()

    def _key_of(self, op: Op) -> Hashable:
        return key_of(op) if self.has_numbered_keys else tuple(self._run.workload.keys_of(op))

    def is_foreign_key(self, op: Op, done: Op) -> bool:
        """Return whether a node refused an operation because other nodes own its key."""
        return all_nodes_serve(self._run) and self._refusals.excuses(op, done)

    async def invoke_at_owner(self, op: Op, node: str | None) -> Op:
        """Like `invoke`, but try the other nodes if the key is foreign to `node`."""
        for each in dict.fromkeys([node, *self._run.target.current_members]):
            done = await self.invoke(op, each)
            if not self.is_foreign_key(op, done):
                break
        return done

    async def rounds(self, *, brief: bool = False) -> AsyncIterator[None]:
        """Yield once for each round of attempts. The last round begins after the deadline.

        Args:
            brief: By default, wait only for `MIN_WAIT_S`, because a failure would prove nothing.
        """
        now, pause_s = self._run.now, FIRST_PAUSE_S
        self._since = now()
        deadline = self._since + seconds(MIN_WAIT_S)
        if self._limit.is_explicit or not brief:
            deadline = max(deadline, self._run.recovery_deadline or 0)
        while now() < deadline:
            yield
            await asyncio.sleep(max(0.001, min(pause_s, (deadline - now()) / 1e9)))
            await exclude_stopped_nodes(self._run)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)
        yield

    @property
    def has_waited_briefly(self) -> bool:
        """Whether the current rounds have lasted for `MIN_WAIT_S`."""
        return self._run.now() >= self._since + seconds(MIN_WAIT_S)

    async def invoke(self, op: Op, node: str | None) -> Op:
        """Perform an operation at a node or, for None, at the primary. Nothing is recorded."""
        if node not in self._workers:
            self._workers[node] = self._run.clients.for_examination(node)
        try:
            return await self._workers[node].invoke(op)
        except Exception as e:  # a user's client may raise anything
            with contextlib.suppress(Exception):
                await self._workers.pop(node).close()
            return crashed_completion(op, e)

    def conclude(self, service: Service, problems: Mapping[str, str]) -> None:
        """Record the result of the last rounds, given the remaining problems by node or shard."""
        proven, system = [], self._run.parts.system
        lacks_node = any(n in system.down and not d.is_excluded for n, d in system.damaged.items())
        for where, what in problems.items():
            if lacks_node or is_client_error(what):
                self.note_blind_spot(where, what)
            else:
                proven.append(what[:MAX_PROBLEM_CHARS])
        examined = ServiceExamined(
            service=service, since=self._since, problems=proven[:MAX_PROBLEMS]
        )
        self._run.note(examined)
        self._run.recovery_failed |= bool(proven)

    def note_blind_spot(self, where: str, what: str) -> None:
        self._run.note(BlindSpot(observation=RECOVERY, what=what, where=where, since=self._since))

    async def aclose(self) -> None:
        for worker in self._workers.values():
            await worker.close()
