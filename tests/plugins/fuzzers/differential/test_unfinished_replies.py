"""A reply that never ends is a finding, but a slow command or a silent server is not."""

import asyncio
from unittest.mock import AsyncMock, Mock

import hiredis
import pytest

from harness.history.event_types.mismatches import Mismatch
from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.differential import connection
from harness.plugins.fuzzers.differential.actions import action, commands_of
from harness.plugins.fuzzers.differential.connection import (
    ExtraReply,
    Interrupted,
    NoReply,
    Pipeline,
    StalledReply,
    UnfinishedReply,
)
from harness.plugins.fuzzers.differential.events import STALLED_REPLY
from harness.plugins.fuzzers.differential.rounds import Source
from harness.plugins.fuzzers.differential.triage import Observation, Triage
from harness.plugins.fuzzers.differential.trials import Trials

TIMEOUT = None  # in place of the data of one read
UNFINISHED = [b"*2\r\n-WRONGTYPE\r\n", b"*99\r\n", b"$999\r\nab", b""]


def serve(monkeypatch, *reply: bytes | None, serves_others: bool = True) -> Pipeline:
    """Mock a server that sends `reply` for BAD, and delivers one byte per read without a clock."""
    streams: list[list[bytes | None]] = []

    async def connect(*_, **__):
        streams.append(stream := [TIMEOUT] * bool(streams and not serves_others))
        parser = hiredis.Reader()

        def write(data: bytes) -> None:
            parser.feed(data)
            while command := parser.gets():
                echo = b"$%d\r\n%s\r\n" % (len(command[-1]), command[-1])
                for part in reply if command[0] == b"BAD" else [echo]:
                    stream.extend([part] if part is TIMEOUT else [bytes([b]) for b in part])

        return stream, Mock(write=write)

    async def read(stream, _timeout_s):
        if (data := stream.pop(0)) is TIMEOUT:  # any other wait fails the test
            raise TimeoutError
        return data

    monkeypatch.setattr(asyncio, "open_connection", connect)
    monkeypatch.setattr(connection, "_read", read)
    return Pipeline(("mock", 1), Credentials(), 10)


def outcome(pipeline: Pipeline, *lines: str) -> object:
    try:
        return len(asyncio.run(pipeline.counted_calls(*action(*lines).commands)))
    except Interrupted as e:
        return type(e)


@pytest.mark.parametrize("typed", [False, True])
@pytest.mark.parametrize("rest", [[], ["GET k"], ["BLPOP k 1"], ["MULTI", "BLPOP k 1", "EXEC"]])
def test_an_unfinished_reply_needs_no_timeout(monkeypatch, typed: bool, rest: list[str]) -> None:
    others = {b"*2\r\n:1\r\n:2\r\n": 1 + len(rest), b":1\r\n-ERR\r\n": ExtraReply}
    for reply, expected in (dict.fromkeys(UNFINISHED, UnfinishedReply) | others).items():
        assert outcome(serve(monkeypatch, reply).another(typed=typed), "BAD", *rest) == expected


@pytest.mark.parametrize(
    ("line", "timeouts", "serves_others", "expected"),
    [
        ("BAD", 2, True, StalledReply),
        ("BAD", 2, False, NoReply),
        ("BAD", 1, True, 1),
        ("BAD BLOCK 0", 2, True, NoReply),
    ],
)
def test_a_stall_needs_a_served_connection(monkeypatch, line, timeouts, serves_others, expected):
    pipeline = serve(monkeypatch, *[TIMEOUT] * timeouts, b":1\r\n", serves_others=serves_others)
    assert outcome(pipeline, line) == expected


@pytest.mark.parametrize("reply", [UNFINISHED[:1], [TIMEOUT] * 2])
def test_the_command_is_minimized_and_avoided(monkeypatch, reply) -> None:
    pipeline, source = serve(monkeypatch, *reply), Source(Mock(), ["redis 7.0.15"], 1)
    trials, triage = Trials(Mock(), "redis 7.0.15", b"h:"), Triage(source)

    async def replay(actions, *_, **__) -> list[Mismatch]:
        trials.actions = list(actions)
        await pipeline.counted_calls(*commands_of(actions))
        return []

    trials.replay = replay
    actions = [action("GET k"), action("BAD k a b"), action("GET k")]
    (mismatch,) = asyncio.run(trials.guarded(replay(actions)))
    triage.add(Observation(mismatch, actions, 0))
    asyncio.run(triage.shrink_next(trials))
    assert [(each.script, each.reproduced) for each in triage.findings()] == [(["BAD k"], 10)]
    assert source.avoided == {"BAD"}


def test_a_stall_that_only_a_short_timeout_repeats_is_unknown() -> None:
    stall = Mismatch(comparison="protocol", aspect=STALLED_REPLY, failure=True)
    triage = Triage(source := Source(Mock(), ["redis 7.0.15"], 1))
    triage.add(Observation(stall, actions := [action("SORT k")], 0))
    guarded = AsyncMock(side_effect=lambda _: [stall] * bool(connection._TIMEOUT_S.get()))
    asyncio.run(triage.shrink_next(Mock(guarded=guarded, actions=actions, prefix=b"h:")))
    assert not triage.findings()
    assert "no replay confirmed" in source.unverified["protocol"]
