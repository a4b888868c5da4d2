"""Hand-made runs of an application or a client library, for the tables of excuses."""

from harness.history.event_types.epochs import Epoch
from harness.history.events import Primaries
from harness.history.operations import Position
from harness.plugins.applications.history.application import ApplicationEnded, TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity, ItemSummary
from harness.plugins.applications.history.lock_usage import LockUsage
from tests.support.application.histories import BEGAN_MS, MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code

NO_REPLY = object()
READS = {"GET", "STRLEN", "LRANGE", "SMEMBERS", "PTTL", "WAIT"}
EXIT_S = 40  # when the application ends
_EXIT_CODES = {"passed": VALID, "possible": VALID, "failed": INVALID, "unknown": UNKNOWN}


def ns(seconds):
    return None if seconds is None else round(seconds * 1e9)


class ApplicationRun(RedisRun):
    """A run on the primary n1, in which the application writes and reads `anchor` at the start.

    Args:
        measured: Whether the writes have positions.

    Attributes:
        traffic: Fields of the run's `TrafficSeen`.
    """

    def __init__(self, workload="application", *, measured=True, anchor=True, **spec):
        super().__init__(workload, **spec, **({} if "driver" in spec else {"application": "app"}))
        self.traffic = {"empty": True}
        self._measured, self._offset = measured, 0
        self._epochs = [Epoch(node="n1", shard="s1", process="p0", history="h0", since=0, until=0)]
        if anchor:
            self.send(1, "SET anchor 1")
            self.send(3, "GET anchor", "1")

    def send(self, at, command, reply="OK", *, until=None, f=None, **fields):
        """Add a command to the current primary. A name with a dot is a module's write."""
        args, epoch = command.split(), self._epochs[-1]
        f = f or ("read" if args[0] in READS else "other" if "." in args[0] else "write")
        until = at + 1 if until is None else until
        times = [BEGAN_MS + round(at), BEGAN_MS + round(until)]
        keys = args[1:2] if f == "other" else None
        request = [args[1], [args, keys, times[0], None]]
        if reply is NO_REPLY:
            fields.setdefault("type", "info")
        else:
            fields["reply"] = [args[1], [args, keys or reply, *times]]
        self.operation(at, f, request, until=until, **fields)
        invoke, done = self._operations[-2:]
        invoke.node, invoke.how, done.node = None, None, fields.get("node", epoch.node)
        epoch.until = max(epoch.until, done.time)
        if self._measured and f != "read" and done.type == "ok":
            self._offset += 1
            done.position = Position(len(self._epochs) - 1, self._offset - 1, self._offset)

    def fail_over(self, at, lost=0, node="n2"):
        """Promote a replica that lacks the last `lost` writes."""
        self._offset -= lost
        number = len(self._epochs)
        self._epochs.append(
            Epoch(
                node=node,
                shard="s1",
                process=f"p{number}",
                history=f"h{number}",
                since=round(at * MS),
                until=round(at * MS),
                parent=self._epochs[-1].history,
                fork=self._offset,
            )
        )

    def judge(self):
        self._epochs[-1].is_final = True
        epochs = self._epochs if self._measured else None
        changes = [(each.since, "s1", each.node) for each in self._epochs]
        if self.record.spec.driver is None:
            self.event(EXIT_S * 1000, ApplicationEnded(code=0, runs=1))
        self.event(61_900, TrafficSeen(epochs=epochs, **self.traffic))
        self.event(61_900, Primaries(changes=changes))
        return super().judge()


class ClientRun(ApplicationRun):
    """A run under --application-must-pass, in which a fault disables n1 during `outage`, in s.

    Args:
        activity: Fields of the run's `ClientActivity`.
    """

    def __init__(self, activity=None, *, outage=(10, 11), fault="partition", **spec):
        super().__init__(application_must_pass=True, **spec)
        if outage:
            self.fault(fault, outage[0] * 1000, outage[1] * 1000, node="n1")
        fields = {"until": ns(EXIT_S), "items": ItemSummary(), "locks": LockUsage()}
        self.event(61_900, ClientActivity(**fields | (activity or {})))


def assert_result(run, check, expected):
    """Assert that a client's check `passed`, `failed`, is `unknown`, or warns (`possible`)."""
    results = run.judge()
    assert results.claims[check].status(check) == expected, results.claims[check].why
    if expected == "failed" and (symptoms := results.claims[check].evidence.get("symptoms")):
        assert not symptoms[0]["proven"] or "is no fault if" in results.claims[check].why
    assert_exit_code(results, check, _EXIT_CODES[expected])
