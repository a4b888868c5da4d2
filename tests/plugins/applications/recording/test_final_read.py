"""The harness's read at the end of a run fetches every written key, even deleted keys.

It handles keys of every type.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from threading import Thread
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

from harness.db import Features, TargetOptions
from harness.errors import EnvironmentFailed
from harness.history import History
from harness.history.event_types.observations import BlindSpot
from harness.history.events import operations
from harness.history.recorded import Recorded
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.final_read import FUNCTIONS, read_all
from harness.plugins.applications.recording.frames import (
    CLOSED,
    DELIVERED,
    OPENED,
    REPLY,
    REQUEST,
    TRAFFIC,
)
from harness.plugins.applications.recording.records import ANY
from harness.plugins.applications.running import final_read, traffic
from harness.plugins.applications.workload import Application
from harness.redis.resp import decode, pack, read_reply, unpack
from harness.spec import Spec
from harness.topology import SLOTS, Shard, Topology, slot_of
from harness.workloads.base import WorkloadOptions
from tests.plugins.applications.recording.recording_builder import Tape

KEY_TYPES = {b"a": b"string", b"l": b"list", b"gone": b"none", b"odd": b"ReJSON-RL"}
LONG_VALUE = b"x" * 100_000


def default_reply(arguments: tuple[bytes, ...]) -> bytes:
    match arguments:
        case (b"TYPE", key):
            return b"+%b\r\n" % KEY_TYPES[key]
        case (b"GET", b"a"):
            return b"$%d\r\n%b\r\n" % (len(LONG_VALUE), LONG_VALUE)
        case (b"LRANGE", b"l", b"0", b"-1"):
            return b"*3\r\n$2\r\n\r\n\r\n$-1\r\n*0\r\n"
    return b"+OK\r\n"


def serve(
    sock: socket.socket, reply_to: Callable[[tuple[bytes, ...]], bytes] = default_reply
) -> None:
    """Act as a server: reply to each request with `reply_to(arguments)` until the socket closes."""
    with sock, sock.makefile("rb") as requests:
        while head := requests.peek(1):
            assert head[:1] == b"*"
            sock.sendall(reply_to(unpack(read_reply(requests))))


def target_with(shards: list[Shard]) -> SimpleNamespace:
    return SimpleNamespace(
        topology=lambda: Topology(shards),
        leaderless=False,
        options=TargetOptions(),
        missing_commands=frozenset(),
    )


def frames_of(batches: Any) -> list[Any]:
    return [frame for batch in batches for frame in batch.frames()]


@pytest.mark.parametrize(
    ("missing", "unread"),
    [
        ("PTTL", []),
        ("SELECT", [(1, b"a")]),
        ("TYPE", [(0, b"l")]),
        ("LRANGE", [(0, b"l")]),
        ("KEYS", [(0, ANY)]),
    ],
)
def test_a_missing_command_is_not_sent_and_its_keys_are_reported(missing: str, unread) -> None:
    received, reported = [], {}
    special = {(b"GET", b"l"): b"-WRONGTYPE\r\n", (b"KEYS", b"*"): b"*0\r\n"}

    def reply(arguments: tuple[bytes, ...]) -> bytes:
        received.append(arguments)
        return special.get(arguments) or default_reply(arguments)

    def read():
        keys = {0: [b"a", b"l", ANY], 1: [b"a"]}
        reported.update((yield from read_all(client_socket, "n1", keys, 1, [missing])))

    client_socket, server_socket = socket.socketpair()
    server = Thread(target=serve, args=(server_socket, reply))
    server.start()
    with client_socket:
        frames_of(read())
    server.join()
    assert list(reported) == unread
    assert missing.encode() not in [name for name, *_ in received]
    assert (b"GET", b"a") in received
    assert (b"PTTL", b"a") in received or missing == "PTTL"


def test_keys_with_unknown_names_are_found_with_the_keys_command() -> None:
    def reply_with_keys(arguments: tuple[bytes, ...]) -> bytes:
        return (
            b"*2\r\n$1\r\na\r\n$1\r\nl\r\n" if arguments[0] == b"KEYS" else default_reply(arguments)
        )

    client_socket, server_socket = socket.socketpair()
    server = Thread(target=serve, args=(server_socket, reply_with_keys))
    server.start()
    with client_socket:
        frames = frames_of(read_all(client_socket, "n1", {0: [b"gone", b"a", ANY]}, 1))
    server.join()
    commands = [unpack(frame.data) for frame in frames if frame.kind == REQUEST]
    assert (b"KEYS", b"*") in commands
    assert [arguments[1] for arguments in commands if arguments[0] == b"TYPE"] == [
        b"gone",
        b"a",
        b"l",
    ]


def test_each_key_is_read_with_the_command_for_its_type() -> None:
    client_socket, server_socket = socket.socketpair()
    server = Thread(target=serve, args=(server_socket,))
    server.start()
    with client_socket:
        frames = frames_of(
            read_all(client_socket, "n2", {0: [b"a", b"gone"], 3: [b"l", b"odd"]}, 7)
        )
    server.join()
    assert {frame.connection for frame in frames} == {7}
    assert [frames[0].kind, frames[0].data, frames[-1].kind] == [OPENED, b"n2", CLOSED]
    commands = [unpack(frame.data) for frame in frames if frame.kind == REQUEST]
    assert commands == [
        (b"SELECT", b"0"),
        (b"TYPE", b"a"),
        (b"TYPE", b"gone"),
        (b"GET", b"a"),
        (b"PTTL", b"a"),
        (b"SELECT", b"3"),
        (b"TYPE", b"l"),
        (b"TYPE", b"odd"),
        (b"LRANGE", b"l", b"0", b"-1"),
        (b"PTTL", b"l"),
    ]
    replies = [decode(frame.data) for frame in frames if frame.kind == REPLY]
    assert (replies[3], replies[-2]) == (LONG_VALUE, [b"\r\n", None, []])
    deliveries = [frame.data for frame in frames if frame.kind == DELIVERED]
    assert int.from_bytes(deliveries[-1], "little") == len(commands) == len(replies)


def run_final_read(
    reply_to: Callable[[tuple[bytes, ...]], bytes], keys: list[bytes]
) -> tuple[list[str], dict[Any, str]]:
    """Read `keys` as the harness does at the end of a run, from a fake server.

    Return the commands recorded after the initial SELECT, and the keys that the server refused.
    """
    client_socket, server_socket = socket.socketpair()
    server = Thread(target=serve, args=(server_socket, reply_to))
    server.start()
    refused: dict[Any, str] = {}

    def batches() -> Any:
        refused.update((yield from read_all(client_socket, "n1", {0: keys}, 1)))

    with client_socket:
        requests = [frame.data for frame in frames_of(batches()) if frame.kind == REQUEST]
    server.join()
    return [b" ".join(unpack(each)).decode() for each in requests[1:]], refused


def test_field_ttls_consumer_groups_and_functions_are_read() -> None:
    fields = [b"f%d" % n for n in range(1001)]
    replies = {
        (b"TYPE", b"h"): b"+hash\r\n",
        (b"TYPE", b"s"): b"+stream\r\n",
        (b"HGETALL", b"h"): pack([item for field in fields for item in (field, b"v")]),
        (b"XINFO", b"GROUPS"): b"*1\r\n*4\r\n+name\r\n+g\r\n+pending\r\n:7\r\n",
    }
    commands, refused = run_final_read(
        lambda request: replies.get(request[:2], b"+OK\r\n"), [b"h", b"s", FUNCTIONS]
    )
    assert refused == {}
    assert commands == [
        "TYPE h",
        "TYPE s",
        "FUNCTION LIST WITHCODE",
        "HGETALL h",
        "PTTL h",
        "XRANGE s - +",
        "PTTL s",
        "XINFO STREAM s",
        "XINFO GROUPS s",
        f"HPTTL h FIELDS 1000 {b' '.join(fields[:1000]).decode()}",
        "HPTTL h FIELDS 1 f1000",
        "XPENDING s g - + 8",
        "XINFO CONSUMERS s g",
    ]


@pytest.mark.parametrize("listing", ["VRANGE v - +", "VRANDMEMBER v 1"])
def test_arrays_and_vector_sets_are_read(listing: str) -> None:
    replies = {
        (b"TYPE", b"a"): b"+array\r\n",
        (b"TYPE", b"v"): b"+vectorset\r\n",
        (b"VCARD", b"v"): b":1\r\n",
        (b"VRANGE", b"v"): b"-ERR unknown command\r\n",
    }
    replies[listing.split()[0].encode(), b"v"] = pack([b"e"])
    commands, refused = run_final_read(
        lambda request: replies.get(request[:2], b"+OK\r\n"), [b"a", b"v"]
    )
    assert refused == {}
    assert set(commands) == {
        "TYPE a",
        "ARSCAN a 0 18446744073709551614",
        "ARNEXT a",
        "PTTL a",
        "TYPE v",
        listing,
        "VCARD v",
        "VEMB v e",
        "VGETATTR v e",
        "PTTL v",
    }


def test_a_command_that_the_server_lacks_is_dropped_and_not_recorded() -> None:
    sent: list[bytes] = []

    def old_server(arguments: tuple[bytes, ...]) -> bytes:
        sent.append(arguments[0])
        replies = {b"SELECT": b"+OK\r\n", b"TYPE": b"+hash\r\n", b"HGETALL": pack([b"f", b"v"])}
        return replies.get(arguments[0], b"-ERR unknown command\r\n")

    commands, refused = run_final_read(old_server, [FUNCTIONS, *(b"%d" % n for n in range(1000))])
    assert refused == {}
    assert {each.split()[0] for each in commands} == {"TYPE", "HGETALL"}
    assert len(commands) == 2000
    assert sent.count(b"HPTTL") <= 200


@pytest.mark.parametrize("wrong", [b":1\r\n", b"$-1\r\n", b"*1\r\n:1\r\n", b"*1\r\n*1\r\n*0\r\n"])
def test_a_reply_of_the_wrong_shape_is_left_to_the_checker(wrong: bytes) -> None:
    replies = {(b"TYPE", b"h"): b"+hash\r\n", (b"TYPE", b"s"): b"+stream\r\n"}
    commands, _ = run_final_read(lambda request: replies.get(request, wrong), [b"h", b"s", ANY])
    assert commands[-1] == "XINFO GROUPS s"


def reply_with_refusals(arguments: tuple[bytes, ...]) -> bytes:
    """Reply NOPERM to `SELECT 3`, `TYPE gone` and `GET a`, and normally to other commands."""
    if arguments in ((b"SELECT", b"3"), (b"TYPE", b"gone"), (b"GET", b"a")):
        return b"-NOPERM no\r\n"
    return default_reply(arguments)


def test_keys_with_error_replies_are_returned_as_refused() -> None:
    client_socket, server_socket = socket.socketpair()
    server = Thread(target=serve, args=(server_socket, reply_with_refusals))
    server.start()
    reading = read_all(client_socket, "n2", {0: [b"a", b"gone", b"l"], 3: [b"odd"]}, 7)
    with client_socket:
        while True:
            try:
                next(reading)
            except StopIteration as end:
                refused = end.value
                break
    server.join()
    assert refused == dict.fromkeys([(0, b"gone"), (0, b"a"), (3, b"odd")], "NOPERM no")


def test_pack_and_unpack_round_trip_binary_arguments() -> None:
    arguments = (b"SET", b"", b"\r\n\xff")
    assert unpack(pack(arguments)) == arguments


def test_unreadable_keys_are_reported_as_a_reason_for_an_unknown_verdict(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Key `b` has no primary and `gone` is always refused, so both are unreadable.

    Key `l` is refused only once, and is read by the next attempt.
    """
    monkeypatch.setattr(final_read, "RETRY_DELAY_S", 0)
    commands: list[bytes] = []

    def reply_loading_once(arguments: tuple[bytes, ...]) -> bytes:
        commands.append(arguments[1])
        return (
            b"-LOADING wait\r\n"
            if arguments[1] == b"l" and commands.count(b"l") == 1
            else reply_with_refusals(arguments)
        )

    def accept(server: socket.socket) -> None:
        for _ in range(final_read.MAX_READ_ATTEMPTS):
            serve(server.accept()[0], reply_loading_once)

    orphaned_slot = slot_of("b")
    shards = [
        Shard(
            nodes=["n1"],
            primary="n1",
            slots=((0, orphaned_slot - 1), (orphaned_slot + 1, SLOTS - 1)),
        ),
        Shard(name="s2", nodes=["n2"], primary=None, slots=((orphaned_slot, orphaned_slot),)),
    ]
    notes: list[Any] = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = Thread(target=accept, args=(server,))
        thread.start()
        run = SimpleNamespace(
            now=lambda: 0,
            note=notes.append,
            target=target_with(shards),
            env=SimpleNamespace(control_address=lambda _: server.getsockname()),
        )
        frames = frames_of(
            final_read.read_final_state(run, [(0, b"l"), (0, b"gone"), (0, b"b")], 5)
        )
        thread.join()
    assert {frame.connection for frame in frames} == set(range(5, 5 + final_read.MAX_READ_ATTEMPTS))
    assert b"*3\r\n$2\r\n\r\n\r\n$-1\r\n*0\r\n" in [frame.data for frame in frames]
    (reason,) = [each.what for each in notes if isinstance(each, BlindSpot)]
    assert reason.startswith("2 of the 3 keys that the application wrote could not be read")


@pytest.mark.parametrize("owner", ["n3", None])
def test_a_key_whose_slot_has_moved_is_read_from_its_new_owner(monkeypatch, owner):
    def read_all(_server, node, *_):
        yield node
        return {} if node == owner else {(0, b"k"): "MOVED 7629 127.0.0.1:1"}

    monkeypatch.setattr(final_read, "read_all", read_all)
    monkeypatch.setattr(final_read, "open_authenticated_socket", lambda *_: socket.socket())
    monkeypatch.setattr(final_read, "RETRY_DELAY_S", 0)
    ranges = {"n1": (2, SLOTS - 1), "n2": (0, 0), "n3": (1, 1)}
    shards = [Shard(name=n, nodes=[n], primary=n, slots=(each,)) for n, each in ranges.items()]
    notes = []
    run = SimpleNamespace(
        now=lambda: 0,
        note=notes.append,
        target=target_with(shards),
        env=SimpleNamespace(control_address=lambda _: None),
    )
    assert [*final_read.read_final_state(run, [(0, b"k")], 5)][:4] == ["n1", "n1", "n2", "n3"]
    assert any(isinstance(each, BlindSpot) for each in notes) == (owner is None)


def test_nothing_is_read_after_a_recording_that_ended_early(tmp_path: Path) -> None:
    """A final read could return values whose writes are missing from the recording."""
    tape = Tape(tmp_path / TRAFFIC)
    tape.open()
    tape.exchange("SET k 1")
    notes: list[Any] = []
    found: list[Any] = []

    async def end_recording() -> None:
        raise EnvironmentFailed("the disk is full")

    async def ask_primary(*_: Any) -> None:
        raise EnvironmentFailed("it does not tell its time")

    run = SimpleNamespace(
        probes=SimpleNamespace(ask_primary=ask_primary),
        target=SimpleNamespace(
            topology=lambda: Topology([Shard(nodes=["n1"], primary="n1")]),
            leaderless=False,
            features=Features(),
        ),
        begin=lambda *_: None,
        now=lambda: 0,
        note=notes.append,
        keys_of=lambda _: (),
        folder=SimpleNamespace(path=tmp_path),
        primaries=SimpleNamespace(changes=(), roles=()),
        spec=Spec(),
        recorder=SimpleNamespace(release=found.extend, undone_if_interrupted=nullcontext),
        workload=SimpleNamespace(options=SimpleNamespace(exposes=False)),
    )
    env = SimpleNamespace(end_recording=end_recording)

    def fail_on_final_read(written: Any, number: int) -> Any:
        pytest.fail("the final read was performed")

    asyncio.run(traffic.write(run, env, fail_on_final_read, 0.0, RecordedCommands()))
    assert [each.what for each in notes] == [
        "some of the application's traffic was not recorded: the disk is full"
    ]
    assert [op.type for op in found if op.f == "write"] == ["invoke", "ok"]


@pytest.mark.parametrize("moved_s", [0, 3600, -3600])
def test_a_clock_jump_is_not_reported_as_early_expiry(tmp_path: Path, moved_s: int) -> None:
    """A command's time interval is widened to cover the clock before and after the jump."""
    tape = Tape(tmp_path / TRAFFIC)
    tape.open()
    tape.exchange("SET k 1 EX 60")
    tape.exchange("GET k", b"$-1\r\n")
    recording = tape.recording()
    moved = list(traffic.widen_by_clock_jump(recording.operations, moved_s * 1000))
    for before, after in zip(recording.operations, moved, strict=True):
        (*_, called, returned), (*_, first, last) = before.value[1], after.value[1]
        assert first == called + min(moved_s, 0) * 1000
        assert last == (None if returned is None else returned + max(moved_s, 0) * 1000)
    seen = operations(structs.replace(recording.seen, empty=True), None, 0, tape.time + 1)
    history = History([structs.replace(op, index=i) for i, op in enumerate([*moved, *seen])])
    claims = Application(
        WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15")
    ).claims()
    verdicts = [claim.check(Recorded(history)).valid for claim in claims.values()]
    assert (False in verdicts) is (moved_s == 0)
