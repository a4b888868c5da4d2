"""Checks the recorded traffic of an application."""

from msgspec.structs import replace

from harness.checkers.replication.replies import WellFormedReplies
from harness.history import events
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.plugins.applications.workload import Application
from harness.workloads.base import WorkloadOptions

QUEUED = b"+QUEUED\r\n"


def verdicts(tape, *, empty=True):
    """Check a recording, and return the validity of each property by name."""
    return {name: verdict.valid for name, verdict in check_recording(tape, empty=empty).items()}


def check_recording(tape, *, empty=True, **recording_options):
    """Check a recording, and return the `Verdict` of each property by name.

    Args:
        empty: Whether the servers were empty when the recording began.
    """
    recording = tape.recording(**recording_options)
    ops = list(recording.operations)
    ops += events.operations(replace(recording.seen, empty=empty), None, 0, tape.time + 1)
    ops += events.operations(recording.activity, None, 0, tape.time + 1)
    history = History()
    for index, op in enumerate(ops):
        op.index = index
        history.append(op)
    options = WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15")
    claims = {**Application(options).claims(), "replies": WellFormedReplies()}
    return {name: claim.check(Recorded(history)) for name, claim in claims.items()}
