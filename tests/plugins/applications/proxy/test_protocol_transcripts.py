"""Address rewriting, command faults and the recorder agree on which reply belongs to a request.

A step of a transcript is a request, or None, followed by the messages that the server then sends.
The last message is the request's reply. The proxy must rewrite `@addr`, must leave `@data` alone,
and must reject the command FAIL. Position probes must change nothing that the client receives.
"""

import random
import re
import socket
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.native._core import Traffic
from harness.plugins.applications.faults.proxy_commands import rows_of
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.reply_matching import Exchange, ReplyMatcher
from harness.redis.command_table import COMMANDS
from harness.redis.resp import pack, unpack
from tests.support.environments.proxied_socket import (
    FULL_PROBE,
    SHORT_PROBE,
    proxied,
    receive_all,
    settle,
)
from tests.support.exploration import seeds
from tests.support.live_redis import redis_server

OK, QUEUED, DENIED = "+OK\r\n", "+QUEUED\r\n", "-NOPERM denied\r\n"
DATA, ADDRESS = "$6\r\n-@data\r\n", "*1\r\n$5\r\n@addr\r\n"
UNKNOWN, INJECTED = "-ERR unknown command\r\n", "-LOADING injected\r\n"
ATTRIBUTES = "|1\r\n+hint\r\n+@data\r\n"
LONG = "@data" * 100
MONITORED = '+1.5 [0 @data] "GET" "a"\r\n'
RESP3, RESET = ("HELLO 3", "%1\r\n+proto\r\n:3\r\n"), ("RESET", "+RESET\r\n")
PROBE = [("GET a", DATA), ("CLUSTER SLOTS", ADDRESS), ("GET b", DENIED), ("FAIL", UNKNOWN)]
POSITION_PROBE = re.compile(re.escape(FULL_PROBE) + b"|" + re.escape(SHORT_PROBE))
POSITION = "$9\r\n@position\r\n"


def array(text: str, kind: str = "*") -> str:
    parts = [p if p[0] == ":" else f"${len(p)}\r\n{p}" for p in text.split()]
    return "\r\n".join([f"{kind}{len(parts)}", *parts, ""])


def push(text: str) -> str:
    return array(text, ">")


def subscriptions(encode, between: Sequence[tuple]) -> list[tuple]:
    return [
        ("SUBSCRIBE a b", encode("subscribe a :1"), encode("subscribe b :2")),
        ("SUBSCRIBE secret", DENIED),
        ("PSUBSCRIBE *", encode("message a @data"), encode("psubscribe * :3")),
        (None, encode("pmessage * +switch-master @addr")),
        *between,
        ("SSUBSCRIBE s t", encode("ssubscribe s :1"), encode("ssubscribe t :2")),
        ("UNSUBSCRIBE", encode("unsubscribe b :2"), encode("unsubscribe a :1")),
        ("PUNSUBSCRIBE", encode("punsubscribe * :0")),
        (None, encode("smessage s @data"), encode("sunsubscribe t :1")),
        *between,
        ("SUNSUBSCRIBE s", encode("sunsubscribe s :0")),
    ]


SLOT_MOVES = [
    ("SSUBSCRIBE a", array("ssubscribe a :1")),
    ("SUNSUBSCRIBE a", array("sunsubscribe a :0")),
]
TRANSCRIPTS: dict[str, list[tuple]] = {
    "errors": [("GET a", "-MOVED 1 @addr\r\n"), ("NO", UNKNOWN.lower()), ("X", "!5\r\n@data\r\n")],
    "long messages": [
        RESP3,
        (f"SET a {LONG} GET", array(LONG)),
        (f"SUBSCRIBE {LONG} b", push(f"subscribe {LONG} :1"), push("subscribe b :2")),
        ("SUBSCRIBE secret", DENIED),
    ],
    "writes": [("SET a 1", OK), ("GET a", DATA), ("FAIL", UNKNOWN), ("DEL a", ":1\r\n")],
    "empty requests": [("",), ("ROLE", ADDRESS), ("",)],
    "RESP2 subscriptions": subscriptions(array, [("PING", array("pong x")), ("FAIL", UNKNOWN)]),
    "RESP3 subscriptions": [RESP3, *subscriptions(push, PROBE)],
    "no subscriptions": [("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n")],
    "values like pushes": [("X", array("message +a @data")), ("X", array("subscribe a :1"))],
    "slot moves, confirmed twice": [*SLOT_MOVES, (None, array("sunsubscribe a :0"))],
    "slot moves, redirected": [*SLOT_MOVES, (None, "-MOVED 15495 @addr\r\n"), ("FAIL", UNKNOWN)],
    "pushes": [RESP3, ("INFO", push("invalidate -@data"), ADDRESS), ("FAIL", push("x"), UNKNOWN)],
    "attributes": [
        RESP3,
        ("INFO", ATTRIBUTES + push("invalidate a"), ATTRIBUTES + ADDRESS),
        ("GET a", ATTRIBUTES + "-ASK 1 @addr\r\n"),
        ("MULTI", ATTRIBUTES + DENIED),
    ],
    "skip": [("CLIENT REPLY SKIP",), ("INFO",), ("X", DENIED), ("client reply skip",), ("FAIL",)],
    "off": [("CLIENT REPLY OFF",), ("INFO",), ("FAIL",), ("GET a",), ("CLIENT REPLY ON", OK)],
    "off and subscribed": [
        RESP3,
        ("CLIENT REPLY OFF",),
        ("GET a",),
        ("SUBSCRIBE a", push("subscribe a :1")),
        ("INFO",),
        RESET,
    ],
    "refused modes": [
        ("CLIENT REPLY OFF", DENIED),
        ("CLIENT REPLY SKIP", "-NOPERM cannot run the 'client|reply' command\r\n"),
        ("MONITOR", DENIED),
    ],
    "transaction": [
        ("MULTI", OK),
        *[(each, QUEUED) for each in ("GET a", "GET b", "ROLE", "GET c")],
        ("EXEC", "*4\r\n" + DATA + DATA + ADDRESS + DATA),
    ],
    "aborted": [("MULTI", OK), ("ROLE", QUEUED), ("FAIL", UNKNOWN), ("EXEC", "-EXECABORT\r\n")],
    "watched": [("MULTI", OK), ("ROLE", QUEUED), ("EXEC", "*-1\r\n")],
    "discarded": [("MULTI", OK), ("SUBSCRIBE a", QUEUED), ("DISCARD", OK)],
    "subscribed by EXEC": [
        ("MULTI", OK),
        ("SUBSCRIBE a", QUEUED),
        ("EXEC", "*1\r\n" + array("subscribe a :1")),
        ("PING", array("message a @data"), array("pong x")),
        RESET,
        ("LRANGE l 0 2", array("message a @data")),
    ],
    "monitor": [("MONITOR", OK), ("INFO", MONITORED, ADDRESS), ("MONITOR",), (None, MONITORED)],
}


def rewrite(_: str, reply: bytes) -> bytes:
    return reply.replace(b"@", b"#").replace(b"_enabled", b"-enabled")


def start_rejecting(traffic: Traffic) -> int:
    return traffic.add_rule("error", "", ["FAIL"], "", INJECTED[1:-2], 0, 0, 1)


def without_first_request(requests: bytes) -> bytes:
    lines = 1 + 2 * int(requests.split()[0][1:]) if requests.startswith(b"*") else 1
    return requests.split(b"\r\n", lines)[-1]


def server_messages(steps: Sequence[tuple], received: bytes, silent: bool) -> tuple[str, bool]:
    """Return the messages of `steps` with the replies to the probes among the `received` requests.

    `silent` and the second result are whether CLIENT REPLY OFF is in effect.
    """
    messages = ""
    for request, *sent in [*steps, ("END",)]:
        while request is not None and (probe := POSITION_PROBE.match(received)):
            received = received[probe.end() :]
            messages += "" if silent else POSITION
        if request not in (None, "END"):
            received = without_first_request(received)
        if request in ("CLIENT REPLY OFF", "CLIENT REPLY ON", "RESET"):
            silent = not sent
        messages += "".join(sent)
    assert not received
    return messages, silent


def play(
    steps: Sequence[tuple],
    recording: Path | None,
    rng: random.Random,
    rewrites: bool,
    probes: bool = False,
) -> str:
    """Send a transcript with random pipelining and splits; return what the client receives."""
    server, other = socket.socketpair()
    with server, proxied(recording, other, probes) as (traffic, client):
        if rewrites:
            traffic.rename(rewrite)

        def send(sender: socket.socket, data: bytes) -> None:
            while data:
                data = data[sender.send(data[: rng.randint(1, rng.choice((4, 200)))]) :]
                settle(traffic)

        silent = False
        while steps:
            depth = rng.choice((1, 3, len(steps)))
            batch, steps = steps[:depth], steps[depth:]
            # The lower case distinguishes the client's INFO from a probe.
            lines = [x.replace("INFO", "info").encode() for x, *_ in batch if x is not None]
            rule = start_rejecting(traffic) if b"FAIL" in lines else 0
            send(client, b"".join(rng.choice((pack(x.split()), x + b"\r\n")) for x in lines))
            traffic.remove_rule(rule)
            messages, silent = server_messages(
                batch, server.recv(1 << 20) if lines else b"", silent
            )
            send(server, messages.encode())
        server.shutdown(socket.SHUT_WR)
        return receive_all(client)


def recorded_replies(recording: Path) -> list[str | None]:
    exchanges: list[Exchange] = []
    matcher = ReplyMatcher(exchanges.append)
    for frame in frames.read(recording):
        if frame.kind == frames.REQUEST:
            matcher.on_request(unpack(frame.data), frame.time, 0)
        elif frame.kind == frames.REPLY:
            matcher.on_reply(frame.data, frame.time)
    assert matcher.lost is None
    return [each.reply.decode() if each.reply else None for each in exchanges]


def check(steps: Sequence[tuple], recording: Path, rng: random.Random) -> None:
    expected, replies = "", []
    for request, *sent in steps:
        messages = [each.replace("@addr", "#addr").replace(UNKNOWN, INJECTED) for each in sent]
        expected += "".join(messages)
        if request:
            replies.append(messages[-1].removeprefix(ATTRIBUTES) if messages else None)
    assert play(steps, None, rng, rewrites=False) == expected.replace("#addr", "@addr")
    assert play(steps, None, rng, rewrites=True) == expected
    for probes in False, True:
        assert play(steps, recording, rng, rewrites=True, probes=probes) == expected
        assert recorded_replies(recording) == replies
        positions = {each.data for each in frames.read(recording) if each.kind == frames.POSITION}
        assert positions <= ({POSITION.encode(), frames.CHANGES_PREFIX} if probes else set())


@pytest.mark.parametrize("name", TRANSCRIPTS)
def test_a_transcript_shifts_no_reply(tmp_path: Path, name: str) -> None:
    for seed in seeds(1):
        check([*TRANSCRIPTS[name], *PROBE], tmp_path / "traffic", random.Random(seed))


@pytest.mark.slow
def test_transcripts_can_follow_each_other(tmp_path: Path) -> None:
    for seed in seeds(25):
        rng = random.Random(seed)
        chosen = rng.choices(list(TRANSCRIPTS.values()), k=5)
        steps = [step for each in chosen for step in (*each, *PROBE, RESET)]
        check(steps, tmp_path / "traffic", rng)


def selected(lines: Sequence[str], commands: list[str], key: str = "") -> list[str]:
    """Return the requests that a rule matches, with a server that has the new command PEEK."""
    table, found = COMMANDS.with_reply([["peek", 3, ["readonly"], 2, 2, 1]]), []
    server, other = socket.socketpair()
    with server, proxied(None, other) as (traffic, client):
        traffic.set_commands(rows_of(table))
        for line in lines:
            rule = traffic.add_rule("delay", "", commands, key, "", 0, 0, 0)
            client.sendall(f"{line}\r\n".encode())
            server.recv(1000)
            found += [line] * traffic.remove_rule(rule)[0]
    return found


def test_the_command_table_decides_the_categories() -> None:
    writes = ["set", "evalsha", "blpop", "new.command", "xgroup create", "cluster FLUSHSLOT"]
    reads = ["get", "httl", "scan", "xread", "eval_ro", "object encoding", "peek"]
    others = ["publish", "psubscribe", "wait", "function list"]
    lines = [*writes, *reads, *others, "hello", "multi", "exec", "client new", "sentinel masters"]
    assert selected(lines, ["@write"]) == writes
    assert selected(lines, ["@read"]) == reads
    assert selected(lines, []) == writes + reads + others


def test_a_key_pattern_applies_to_channels_and_to_new_commands() -> None:
    hits = ["publish k a", "ssubscribe a k", "peek a k", "new.command k"]
    misses = ["spublish a k", "pubsub channels k", "peek k a", "keys k"]
    assert selected(hits + misses, [], "k*") == hits


@pytest.mark.slow
def test_the_proxy_finds_the_same_keys_as_the_command_table() -> None:
    rng, lines, expected = random.Random(seeds(1)[0]), [], []
    for name, facts in COMMANDS.items():
        choices = ["k", "1", "2", *(spec.keyword or "a" for spec in facts.keys)]
        for size in range(10) if facts.keys else ():
            args = [*name.split("|"), *rng.choices(choices, k=size)]
            lines.append(" ".join(args))
            expected += lines[-1:] * any(args[at] == "k" for at in facts.key_positions(args))
    assert selected(lines, [], "k") == expected


LIVE_COMMANDS = (
    "INFO cluster,ECHO @data,FAIL,INFO cluster,ECHO @data,HELLO 2,HELLO 3,RESET,SUBSCRIBE a b,"
    "PSUBSCRIBE *,SSUBSCRIBE s,UNSUBSCRIBE,UNSUBSCRIBE a,PUNSUBSCRIBE,SUNSUBSCRIBE,SUBSCRIBE,"
    "PUBLISH a @data,CLIENT REPLY ON,CLIENT REPLY OFF,CLIENT REPLY SKIP,EXEC,"
    "MULTI;ECHO @data;INFO cluster;EXEC,MULTI;FAIL;INFO cluster;EXEC,MULTI;INFO cluster;DISCARD"
)


@pytest.mark.real
@pytest.mark.parametrize("version", ["redis-7.0", "valkey-9.1"])
def test_random_pipelines_to_a_real_server_shift_no_reply(tmp_path: Path, version: str) -> None:
    with redis_server(tmp_path, version=version) as port:
        for seed in seeds(200):
            commands = random.Random(seed).choices(LIVE_COMMANDS.split(","), k=15)
            pipeline = ";".join([*commands, "RESET;RESET;INFO cluster;FAIL;QUIT;"])
            server = socket.create_connection(("127.0.0.1", port))
            with proxied(tmp_path / "traffic", server) as (traffic, client):
                traffic.rename(rewrite)
                start_rejecting(traffic)
                client.sendall(pipeline.replace(";", "\r\n").encode())
                received = receive_all(client)
            assert received.endswith(f"-enabled:0\r\n\r\n{INJECTED}{OK}"), pipeline
            assert not any(x in received for x in ("#data", "_enabled", "harness-")), pipeline
