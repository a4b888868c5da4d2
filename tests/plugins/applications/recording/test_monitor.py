"""MONITOR output is matched to recorded commands, and an uncertain match is never used."""

import io
from types import SimpleNamespace

import pytest

from harness.plugins.applications.recording.monitor import CLOSED, GAP, Monitor
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.running import monitor_observer

CALL = (b"EVALSHA", b"abc", b"1", b"k")
CALL_IN_MONITOR = '"EVALSHA" "abc" "1" "k"'
MS = 1_000_000


def monitor_line(ms, origin, arguments):
    """Return a line of MONITOR output. `origin` is the client's port, or "lua"."""
    origin = origin if origin == "lua" else f"127.0.0.1:{origin}"
    return f"+{ms // 1000}.{ms % 1000:03d}000 [0 {origin}] {arguments}\r\n".encode()


def monitored_connection(*lines, port=b"7"):
    return Monitor({"n1": io.BytesIO(b"".join(lines))}, 0).connection("n1", port, 0)


def traces_of_call(monitored, called_ms, returned_ms, reply=b":1\r\n"):
    """Return the commands that MONITOR shows the script `CALL` executing in a time interval."""
    exchange = Exchange(CALL[0], CALL, called_ms * MS, 0, returned_ms * MS, reply)
    monitored.executed_ns(exchange)
    return monitored.traces(exchange, [CALL])


def test_the_execution_time_lies_between_request_and_reply():
    monitored = monitored_connection(
        *(monitor_line(ms, port, '"GET" "k"') for ms, port in [(5, 7), (11, 8), (12, 7)])
    )
    get = Exchange(b"GET", (b"GET", b"k"), 10 * MS, 0, 20 * MS, b"$-1\r\n")
    assert monitored.executed_ns(get) == pytest.approx(12 * MS, abs=1000)
    assert monitored.executed_ns(get) == 20 * MS, "without a MONITOR line, the reply time is used"


def test_a_position_probe_is_not_taken_for_a_command():
    lines = [(11, '"INFO" "replication"'), (12, '"info"'), (13, '"SET" "k" "1"'), (14, '"INFO"')]
    monitored = monitored_connection(*(monitor_line(ms, 7, line) for ms, line in lines))
    own_info = Exchange(b"INFO", (b"info",), 10 * MS, 0, 20 * MS, b"$0\r\n\r\n")
    write = Exchange(b"SET", (b"SET", b"k", b"1"), 10 * MS, 0, 20 * MS, b"+OK\r\n")
    monitored.executed_ns(own_info)
    assert monitored.executed_ns(write) == pytest.approx(13 * MS, abs=1000)


def test_a_trace_contains_the_script_commands_with_unescaped_arguments():
    monitored = monitored_connection(
        monitor_line(11, 8, CALL_IN_MONITOR),
        monitor_line(11, "lua", '"DEL" "other"'),
        monitor_line(12, 7, CALL_IN_MONITOR),
        monitor_line(12, "lua", r'"set" "k" "a \"b\"\r\n\xff" ""'),
        monitor_line(13, 9, '"PING"'),
        monitor_line(14, "lua", '"GET" "k"'),
        monitor_line(30, 9, '"PING"'),
    )
    assert traces_of_call(monitored, 10, 20) == [
        [(b"set", b"k", b'a "b"\r\n\xff', b""), (b"GET", b"k")]
    ]


@pytest.mark.parametrize(
    "after",
    [[], [monitor_line(12, "lua", '"DEL" "j"')[:-6]], [GAP, monitor_line(30, 9, '"PING"')]],
    ids=["the output ends", "it ends within a line", "the observer reconnected"],
)
def test_a_possibly_truncated_trace_is_not_used(after):
    monitored = monitored_connection(
        monitor_line(12, 7, CALL_IN_MONITOR), monitor_line(12, "lua", '"DEL" "k"'), *after
    )
    assert traces_of_call(monitored, 10, 20) is None


@pytest.mark.parametrize("reply", [b":1\r\n", None])
@pytest.mark.parametrize(
    "after",
    [[CLOSED, GAP], [monitor_line(13, 8, '"GET" "k"'), GAP], [monitor_line(30, 9, '"PING"')]],
    ids=["the server closed the connection", "another command followed", "the output continues"],
)
def test_a_trace_is_used_once_its_script_has_ended(after, reply):
    monitored = monitored_connection(
        monitor_line(12, 7, CALL_IN_MONITOR), monitor_line(12, "lua", '"DEL" "k"'), *after
    )
    assert traces_of_call(monitored, 10, 20, reply) == [[(b"DEL", b"k")]]


def test_a_script_may_outlast_its_connection(monkeypatch):
    monkeypatch.setattr("harness.plugins.applications.recording.monitor.CHUNK_BYTES", 8)
    pings = [monitor_line(ms, 9, '"PING"') for ms in range(13, 40)]
    monitored = monitored_connection(
        monitor_line(12, 7, CALL_IN_MONITOR), *pings, monitor_line(41, "lua", '"DEL" "k"'), CLOSED
    )
    assert traces_of_call(monitored, 10, 20, None) == [[(b"DEL", b"k")]]


def test_commands_before_their_script_call_disable_traces():
    monitored = monitored_connection(
        monitor_line(5, 7, '"GET" "k"'),
        monitor_line(11, "lua", '"DEL" "k"'),
        monitor_line(12, 7, CALL_IN_MONITOR),
        monitor_line(30, 9, '"PING"'),
    )
    assert traces_of_call(monitored, 10, 20) is None


@pytest.mark.parametrize("shift_ms", [-20, -10, 0, 10, 20])
def test_clock_skew_never_assigns_a_trace_to_the_wrong_call(shift_ms):
    lines = []
    for n in range(10):
        at = 105 + 10 * n + shift_ms
        lines += [monitor_line(at, 7, CALL_IN_MONITOR), monitor_line(at, "lua", f'"SET" "k" "{n}"')]
    monitored = monitored_connection(*lines, monitor_line(999, 9, '"PING"'))
    for n in range(10):
        expected = None if shift_ms else [[(b"SET", b"k", b"%d" % n)]]
        assert traces_of_call(monitored, 101 + 10 * n, 109 + 10 * n) == expected


@pytest.mark.parametrize(
    "steps_ms", [{}, {3: 47_000}, {3: -47_000}, {2: 900, 6: -900}, {2: -900, 3: -50, 8: 5_000}]
)
def test_traces_survive_jumps_of_the_wall_clock(monkeypatch, steps_ms):
    now, offset, lines = 100, 100_000, []
    fake = SimpleNamespace(monotonic_ns=lambda: now * MS, time_ns=lambda: (now + offset) * MS)
    monkeypatch.setattr(monitor_observer, "time", fake)
    clock = monitor_observer.WallClock()
    for n in range(10):
        offset += steps_ms.get(n, 0)
        at = now + 5 + offset
        lines += [monitor_line(at, 7, CALL_IN_MONITOR), monitor_line(at, "lua", f'"DEL" "{n}"')]
        now += 10
        clock.poll()
    output = io.BytesIO(b"".join(lines) + CLOSED)
    monitored = Monitor({"n1": output}, clock.first_offset_ns, clock.jumps).connection(
        "n1", b"7", 0
    )
    assert len(clock.jumps) == len(steps_ms)
    for n in range(10):
        assert traces_of_call(monitored, 101 + 10 * n, 109 + 10 * n) == [[(b"DEL", b"%d" % n)]]


def test_the_commands_of_unknown_connections_are_listed():
    lines = [
        *[monitor_line(1, 7, '"SET" "k" "[0 127.0.0.1:8] "')] * 2_000,
        monitor_line(2, "lua", '"SET" "a:1] " "1"'),
        GAP,
        monitor_line(3, 8, '"flushall"'),
        b'+4.0 [0 unix:/a b/s] "DEL" "u"\r\n+PONG\r\n+5.0 [2 [::1]:9] "DEL" "v" "w"\r\n',
        b'+first-write [0 127.0.0.1:9] "XGROUP" "CREATE"\r\n',
    ]
    found = Monitor({"n1": io.BytesIO(b"".join(lines))}, 0).commands_of_other_ports("n1", [7])
    assert [*found] == [(b"flushall", b""), (b"DEL", b"u"), (b"DEL", b"v"), (b"XGROUP", b"CREATE")]


def test_a_refused_call_is_not_matched_to_the_monitor_line_of_its_retry():
    monitored = monitored_connection(
        monitor_line(25, 7, CALL_IN_MONITOR),
        monitor_line(25, "lua", '"DEL" "k"'),
        monitor_line(40, 9, '"PING"'),
    )
    assert traces_of_call(monitored, 10, 20, b"-NOSCRIPT No matching script\r\n") is None
    assert traces_of_call(monitored, 21, 30) == [[(b"DEL", b"k")]]
