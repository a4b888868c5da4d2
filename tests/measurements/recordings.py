"""Restates a scenario's writes as the recording of an application or a driver.

Those programs cannot run in the simulator, and their attempts reach `availability` by other paths.
"""

from dataclasses import replace
from itertools import product

from msgspec import structs

from harness.generators import seconds
from harness.history import events
from harness.history.operations import NEMESIS, History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from harness.plugins.applications.history.client_activity import NO_REPLY, REFUSED, ClientActivity
from harness.plugins.applications.recording.activity.outages import OutageTracker
from harness.plugins.applications.workload import Application, DriverWorkload
from harness.running.execution.primaries import POLL_S
from tests.measurements.scenarios import NODES

COMMAND = ["INCR", "counter"]


def as_driver(cluster, run):
    """Return the run with one call of a client library for each write."""
    calls = [
        DriverCall(
            caller=each.client % run.record.spec.concurrency,
            called=seconds(each.began),
            command=COMMAND,
            returned=seconds(each.ended),
            error=None if each.ok else "failed",
        )
        for each in cluster.sent("write")
    ]
    called = DriverCalled(calls=calls, until=seconds(cluster.stopped))
    workload = DriverWorkload("counter", run.workload.options)
    return _recording(cluster, run, workload, called, driver="redis-py")


def as_application(cluster, run):
    return _recording(cluster, run, Application(run.workload.options), application="program")


def _operations(cluster):
    """Yield the writes that a proxy records. An attempt to reach a dead node is not among them."""
    value = [COMMAND[1], [COMMAND, None]]
    for w in cluster.sent("write"):
        if w.error != "refused":
            outcome = "ok" if w.ok else "fail" if w.error else "info"
            yield Op(0, seconds(w.began), "invoke", w.client, "write", value)
            yield Op(0, seconds(w.ended), outcome, w.client, "write", value, w.error, w.node)


def _activity(cluster):
    """Return the proxy's summary of all attempts."""
    tracker, unavailable = OutageTracker(), {}
    for each in cluster.sent("write"):
        began, ended = seconds(each.began), seconds(each.ended)
        if each.ok:
            tracker.succeeded("s1", ended, write=True)
        elif each.error == "refused":
            tracker.failed("s1", ended, ended, REFUSED, write=False)
        else:
            tracker.failed("s1", began, ended, each.error or NO_REPLY, write=True)
        if each.error == "NOREPLICAS":
            unavailable.setdefault(each.node, []).append((ended, ended))
    until = seconds(cluster.stopped)
    return ClientActivity(until=until, outages=tracker.summary(int), unavailable=unavailable)


def _roles(cluster):
    """Return the roles that the harness would have polled, as it does outside the simulator."""
    changes, last = [], {}
    for poll, node in product(range(int(cluster.stopped / POLL_S) + 2), NODES):
        role = cluster.scenario.role_at(node, poll * POLL_S)
        if last.get(node, "") != role:
            last[node] = role
            changes.append(events.NodeRole(node=node, role=role, since=seconds(poll * POLL_S)))
    return events.RolesSeen(changes=changes)


def _recording(cluster, run, workload, *more_events, **options):
    """Replace the operations of a run, and keep its faults and other events."""
    lines = [*_operations(cluster), *(op for op in run.recorded.history if op.process == NEMESIS)]
    for event in (_activity(cluster), _roles(cluster), *more_events):
        lines += events.operations(event, None, 0, lines[-1].time)
    lines.sort(key=lambda op: op.time)
    history = History(structs.replace(op, index=index) for index, op in enumerate(lines))
    spec = structs.replace(run.record.spec, workload=workload.name, **options)
    record = structs.replace(run.record, spec=spec)
    return replace(run, record=record, recorded=Recorded(history, record), workload=workload)
