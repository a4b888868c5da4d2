"""The step of a run that starts a fault-free server and replays the counterexamples on it."""

import asyncio
import contextlib
import math
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from harness.checkers.budget import WorkBudget
from harness.checkers.datatypes.expiry import ClockErrors
from harness.environments.shielded import cancelled_by_interrupt
from harness.errors import HarnessError
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.search import SearchViolations
from harness.plugins.applications.confirmation.comparison import ReplayComparison, without_traces
from harness.plugins.applications.confirmation.replay_operations import (
    counterexamples,
    operations_to_replay,
)
from harness.plugins.applications.confirmation.server import FreshServer
from harness.plugins.applications.history.application import Replayed, ReplayedReply, TrafficSeen
from harness.plugins.applications.models.recorded import model_of_commands
from harness.plugins.applications.running.final_read import open_authenticated_socket
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.context import RunContext
from harness.running.execution.runner import Runner
from harness.running.execution.starting import start
from harness.spec import Spec

# The time limit for resending the recorded operations to the fault-free server.
TIME_BUDGET_S: Final = 20.0
# For each target, the target that starts a single server of the same program.
_SINGLE_SERVER_TARGETS: Final = {
    "redis": "redis",
    "sentinel": "redis",
    "cluster": "redis",
    "valkey": "valkey",
    "memorydb": "memorydb",
}


def reason_to_skip_confirmation(spec: Spec) -> str | None:
    """Return why the harness cannot start another instance of a run's server; None if it can."""
    if spec.environment != "local":
        return "the servers were not started from a local binary"
    if spec.target not in _SINGLE_SERVER_TARGETS or spec.program is not None:
        return "the harness cannot start a single server of this target"
    if "=" in (spec.binary or "") or "upgrade-to" in spec.options:
        return "the nodes ran different binaries"
    return None


def confirm(
    record: RunRecord, recorded: Recorded, found: SearchViolations, budget: WorkBudget
) -> Replayed | None:
    """Replay the counterexamples of a checked run; return None if it has none.

    The server has its default configuration and no deliberate bug, so that it cannot reproduce a
    loss that the run's options caused. Ordering the replay spends the rest of the check's `budget`.
    """
    spec = record.spec
    if not counterexamples(found):
        return None
    if (why := reason_to_skip_confirmation(spec)) is not None:
        return Replayed(skipped=why)
    results: list[Replayed] = []
    replay_on = _prepare_replay(record, recorded, found, budget)

    async def replay(run: RunContext) -> None:
        # Run in a thread so that the event loop can still handle Ctrl-C. Stopping the server then
        # ends the replay.
        results.append(await asyncio.to_thread(replay_on, run))

    try:
        fresh = Spec(target=_SINGLE_SERVER_TARGETS[spec.target], binary=spec.binary, nodes=1)
        with tempfile.TemporaryDirectory(prefix="harness-replay-") as folder:
            parts = assemble(fresh, Path(folder) / "run")
            runner = Runner(parts, Run(Path(folder) / "run"), phases=(start, replay))
            parts.env.run(cancelled_by_interrupt(runner.execute()))
    except (HarnessError, OSError) as e:
        results.append(Replayed(skipped=f"the server for the replay failed: {e}"[:300]))
    return results[0] if results else Replayed(skipped="the server for the replay crashed")


def _prepare_replay(
    record: RunRecord, recorded: Recorded, found: SearchViolations, budget: WorkBudget
) -> Callable[[RunContext], Replayed]:
    """Order the operations to replay. This is slow, and Ctrl-C cannot interrupt another thread."""
    model = model_of_commands(record.target.answers_as or record.target.version)
    model.budget = budget
    model.slack_ms = math.ceil(ClockErrors(recorded).since(0) / 1e6)
    rejected = counterexamples(found)
    traffic = next((event.what for event in recorded.events.of(TrafficSeen)), TrafficSeen())
    model.learn(without_traces(traffic.scripts))
    databases = list(operations_to_replay(recorded, model, rejected))
    return partial(_replay_counterexamples, model, traffic, databases, rejected)


def _replay_counterexamples(
    model: Any,
    traffic: TrafficSeen,
    databases: list[list[AppOperation]],
    rejected: dict[int, AppOperation],
    run: RunContext,
) -> Replayed:
    address = run.env.control_address(run.env.nodes[0])
    connect = partial(open_authenticated_socket, address, run.target.options.credentials)
    replies: list[ReplayedReply] = []
    skipped = None
    server = FreshServer(connect, model, traffic, time.monotonic() + TIME_BUDGET_S)
    try:
        with contextlib.closing(server):
            for operations in databases:
                # `extend` appends the replies one by one, so those before an error are retained.
                replies.extend(ReplayComparison(model, server, operations).replies(rejected))
    except OSError as e:
        skipped = f"the replay ended early: {e}"
    return Replayed(operations=server.sent, replies=replies, skipped=skipped)
