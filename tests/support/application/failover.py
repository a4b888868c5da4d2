"""Executes commands around a failover, and checks their history."""

from msgspec.structs import replace

from harness.checkers.verdict import worst
from harness.history import events
from harness.history.events import Primaries
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.plugins.applications.models.recorded import RecordedCommands
from targets.engine.frozen_state import copy_value
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.histories import application
from tests.support.application.traced_server import Server

READS = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"hash": ("HGETALL",),
    b"stream": ("XRANGE", "-", "+"),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}
CONSUMER_GROUP_SETUP = [("XADD", "k", "1-1", "f", "v"), ("XGROUP", "CREATE", "k", "g", 0)]


def check_failover(
    folder,
    setup,
    at_risk,
    later,
    *,
    lost,
    measured,
    observed=True,
    only_values=False,
    empty=True,
    version="redis 7.0.15",
):
    """Run commands around a failover from n1 to n2, and return the verdict of each property.

    Args:
        setup: Commands that run long before the failover, and are never lost.
        at_risk: Commands that run just before the failover. A function in place of a command is
            called with the server.
        later: Commands or functions that run after the failover, before the final reads.
        lost: Whether the failover loses the effects of `at_risk`.
        measured: Whether the recording has position probes.
        observed: Whether MONITOR traces the commands that scripts execute.
        only_values: Whether the final reads omit TTLs and consumer groups.
        empty: Whether the database is known to have been empty at the start.
    """
    folder.mkdir(exist_ok=True)
    server = Server(folder, observed=observed, measured=measured)
    for command in [*[("INCR", "filler")] * 12, *setup]:
        server(*command)
    server.tape.time += 5000 * MS
    values = {key: copy_value(value) for key, value in server.state.values.items()}
    expires, offset = dict(server.state.expires), server.tape.offset("n1")
    for step in at_risk:
        step(server) if callable(step) else server(*step)
    keys = {b"k", b"j", *server.state}
    if lost:
        server.state.clear()
        for key, value in values.items():
            server.state.put(key, value)
        server.state.expires.update(expires)
    failover = server.tape.time = server.tape.time + 10 * MS
    server.fail_over(offset if lost else server.tape.offset("n1"))
    for step in later:
        step(server) if callable(step) else server(*step)
    for key in sorted({*keys, *values, *server.state}):
        if (kind := server("TYPE", key)) in READS:
            server(READS[kind][0], key, *READS[kind][1:])
            if not only_values:
                server("PTTL", key)
            if not only_values and kind == b"stream":
                server("XINFO", "GROUPS", key)
                server("XINFO", "CONSUMERS", key, "g")
    server.tape.close(server.connection)
    recording = server.tape.recording(RecordedCommands.of(version), monitor=server.monitor)
    history = History()
    primaries = Primaries(changes=[(0, "s1", "n1"), (failover, "s1", "n2")])
    operations = list(recording.operations)
    for event in (replace(recording.seen, empty=empty), primaries):
        operations += events.operations(event, None, 0, server.tape.time + 1)
    for op in operations:
        op.index = len(history)
        history.append(op)
    recorded = Recorded(history)
    return {
        name: each.check(recorded)
        for name, each in application(version).claims_of_database().items()
    }


def overall_validity(found):
    return worst(each.valid for each in found.values())


def eval_command(body):
    """Return an EVAL of a Lua body on the keys `k` and `j`.

    In the body, `$` stands for `redis.call`. `T;` stands for a call of TIME, whose result the model
    cannot predict.
    """
    code = body.replace("T;", "local now = $('TIME')[1]").replace("$", "redis.call")
    return "EVAL", code.replace("'k'", "KEYS[1]").replace("'j'", "KEYS[2]"), 2, "k", "j"
