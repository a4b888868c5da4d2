"""The recorder stores only the changed lines of a probe's reply, and the reader loses nothing."""

import random
import socket
from pathlib import Path

import pytest

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.positions import ConnectionProbes, EpochLog
from harness.plugins.applications.recording.records import RecordedOperation
from harness.plugins.applications.recording.reply_matching import Exchange
from tests.support.environments.proxied_socket import proxied, settle
from tests.support.exploration import seeds

CONNECTIONS = 2
STEP_NS = 7_000_000  # a few steps exceed the tolerance for replies that cross
FIELDS = {
    "role": "master",
    "slave0": 0,
    "master_replid": 1,
    "master_replid2": 0,
    "master_repl_offset": 0,
    "second_repl_offset": -1,
    "repl_backlog_active": 0,
    "loading": 0,
    "rdb_changes_since_last_save": 0,
    "rdb_bgsave_in_progress": 0,
    "rdb_saves": 0,
    "aof_enabled": 0,
    "aof_rewrite_in_progress": 0,
    "aof_rewrite_scheduled": 0,
    "aof_rewrites": 0,
    "aof_current_size": 0,
    "aof_base_size": 0,
    "aof_buffer_length": 0,
}
SERVERS: dict[str, dict[str, object]] = {
    "snapshots": {},
    "replicas": {"repl_backlog_active": 1},
    "aof": {"aof_enabled": 1},
    "memorydb": {"log_history": 1, "log_offset": 0, "client_positions": ""},
}


def encode(lines: list[str], *, resp3: bool = False) -> bytes:
    text = "".join(f"{line}\r\n" for line in ["# Replication", *lines])
    return (
        f"={len(text) + 4}\r\ntxt:{text}\r\n" if resp3 else f"${len(text)}\r\n{text}\r\n"
    ).encode()


def record(replies: list[bytes], path: Path) -> list[bytes]:
    """Return what the native recorder stores for the replies to one connection's probes."""
    server, other = socket.socketpair()
    with server, proxied(path, other, probes=True) as (traffic, client):
        client.sendall(b"EVAL x 0\r\n" * (len(replies) - 1))  # a probe surrounds each script
        settle(traffic)
        server.sendall(b"+OK\r\n".join(replies))
        settle(traffic)
    return [each.data for each in frames.read(path) if each.kind == frames.POSITION]


def random_replies(rng: random.Random, server: str) -> list[tuple[int, bytes]]:
    """Return the replies of one server, each with the number of its connection."""
    fields: dict[str, object] = {**FIELDS, **SERVERS[server]}
    replies, offset, resp3 = [], 0, rng.random() < 0.5
    for step in range(60):
        before, offset = offset, offset + rng.choice((0, 1, 90))
        for name in "master_repl_offset", "log_offset", "aof_current_size", "slave0":
            if name in fields:
                fields[name] = offset
        fields["aof_buffer_length"] = rng.randrange(3)
        fields["rdb_changes_since_last_save"] = rng.randrange(2)
        if server == "memorydb":
            fields["client_positions"] = rng.choice(("", f"SET={before}-{offset}"))
        if rng.random() < 0.15:
            name = rng.choice([*fields, "rdb_saves", "rdb_saves", "new_field"])
            fields[name] = rng.choice(("master", "slave") if name == "role" else (0, 1, 2))
        lines = [f"{name}:{value}" for name, value in fields.items()]
        if rng.random() < (0.8 if step < 6 else 0.03):
            lines = ["run_id:p", *lines, "# Keyspace"]
        if rng.random() < 0.03:
            del lines[rng.randrange(len(lines))]
        is_busy = rng.random() < 0.03
        reply = b"-BUSY script\r\n" if is_busy else encode(lines, resp3=resp3)
        replies.append((rng.randrange(CONNECTIONS), reply))
    return replies


def decode(replies: list[tuple[int, bytes]]) -> list[object]:
    """Return the positions of a write before each reply, and the log's state after each reply."""
    log, states, writes = EpochLog({"n1": "s1"}), [], []
    connections = [ConnectionProbes(log, "n1") for _ in range(CONNECTIONS)]
    for step, (number, data) in enumerate(replies):
        time = step * STEP_NS
        writes.append(RecordedOperation("write", ("SET",), (0,), True, time, time, number, "n1"))
        exchange = Exchange(b"SET", [b"SET"], time, 0, time, b"+OK\r\n")
        connections[number].add(exchange, writes[-1:], time)
        connections[number].on_reply(data, time)
        states.append(repr(vars(log) | {"aof": vars(log.aof), "snapshots": vars(log.snapshots)}))
    return [*states, *(each.position for each in writes), *log.in_history_time(int)]


@pytest.mark.parametrize("server", SERVERS)
def test_changes_decode_like_whole_replies(tmp_path: Path, server: str) -> None:
    whole_bytes = stored_bytes = 0
    for seed in seeds(25):
        replies = random_replies(random.Random(seed), server)
        recorded = [
            iter(record([data for each, data in replies if each == number], tmp_path / "traffic"))
            for number in range(CONNECTIONS)
        ]
        stored = [(number, next(recorded[number])) for number, _ in replies]
        assert decode(stored) == decode(replies), seed
        whole_bytes += sum(len(data) for _, data in replies)
        stored_bytes += sum(len(data) for _, data in stored)
    assert stored_bytes < whole_bytes * 0.6


@pytest.mark.parametrize(
    ("before", "after", "changes"),
    [
        ("a:1 b:2", "a:1 b:2", b"\n"),
        ("a:9 b:2 c:3", "a:10 b:2 c:", b"\na:10\r\nc:\r\n"),
        ("a:1 a:2", "a:1 a:3", b"\na:3\r\n"),
        ("a:1 a:2", "a:3 a:2", None),
        ("a:1 b:2", "a:1", None),
        ("a:1", "a:1 b:2", None),
        ("ab:1", "a:1", None),
        ("a:1", "text", None),
    ],
)
def test_a_reply_with_other_fields_is_stored_whole(
    tmp_path: Path, before: str, after: str, changes: bytes | None
) -> None:
    first, second = encode(before.split()), encode(after.split())
    assert record([first, second], tmp_path / "traffic") == [first, changes or second]
