"""A failure on the scratch servers is neither overlooked nor taken for a missing feature."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from redis.exceptions import ResponseError

from harness.history.event_types.mismatches import Mismatch
from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.differential import trials as trials_module
from harness.plugins.fuzzers.differential.actions import action
from harness.plugins.fuzzers.differential.connection import (
    END_MARK,
    ExtraReply,
    Interrupted,
    NoReply,
    Pipeline,
    Rejected,
)
from harness.plugins.fuzzers.differential.reloading import reload
from harness.plugins.fuzzers.differential.rounds import Source
from harness.plugins.fuzzers.differential.scratch_servers import Crash, ScratchServers
from harness.plugins.fuzzers.differential.triage import SUSPECTED_CRASH, Observation, Triage
from harness.plugins.fuzzers.differential.trials import Trials
from harness.redis.client.support import NotSent
from harness.redis.probes.state import ServerState


def trials_with(reload_reply: object = "OK", crash: Crash | None = None) -> Trials:
    def call(*command: object) -> object:
        if command != ("DEBUG", "RELOAD"):
            return "OK"
        if isinstance(reload_reply, Interrupted):
            raise reload_reply
        return reload_reply

    servers = AsyncMock(replica=None, second_binary=None, logged_crash=lambda: crash)
    servers.crash.return_value = crash
    servers.primary.admin.call.side_effect = call
    servers.primary.writer.calls.return_value = []
    servers.primary.info.return_value = {}
    servers.primary.state.return_value = ServerState({}, 0)
    return Trials(servers, "redis 7.0.15", b"h:")


@pytest.mark.parametrize(
    ("reply", "is_omitted"),
    [
        (NotSent(["DEBUG"]), True),
        (ResponseError("unknown subcommand 'RELOAD'"), True),
        (ResponseError("Error trying to load the RDB dump, check server logs."), False),
        (Interrupted("no reply within 10 s"), False),
        (Interrupted("the server closed the connection"), False),
    ],
)
def test_only_a_rejected_command_omits_a_comparison(monkeypatch, reply, is_omitted) -> None:
    monkeypatch.setattr(trials_module, "missed_signals", AsyncMock())
    trials = trials_with(reply)
    asyncio.run(trials.probe())
    assert ("rdb" in trials.omitted) == is_omitted


def test_the_crash_of_a_child_is_found_although_the_round_completes() -> None:
    trials = trials_with(crash=Crash("SIGSEGV in rdbSave", "crashed by signal: 11"))
    asyncio.run(trials.reset())
    (found,) = asyncio.run(trials.guarded(asyncio.sleep(0, [])))
    assert (found.failure, found.aspect) == (True, "SIGSEGV in rdbSave")


def test_slow_replays_end_early_and_retain_the_reproduction() -> None:
    mismatch = Mismatch(comparison="replica", aspect="value")
    triage = Triage(Source(Mock(), ["redis 7.0.15"], 1))
    triage.add(Observation(mismatch, [action("SPOP k")], 0))
    triage.deadline = float("-inf")
    asyncio.run(triage.shrink_next(Mock(guarded=AsyncMock(return_value=[mismatch]))))
    (found,) = triage.findings()
    assert (found.script, found.reproduced, found.trials) == (["SPOP k"], 1, 1)


def test_an_unfinished_script_blames_no_command() -> None:
    mismatch = Mismatch(comparison="aof", aspect="data rejected", failure=True)
    source = Source(Mock(), ["redis 8.8.0"], 1)
    triage = Triage(source)
    triage.add(Observation(mismatch, [action(f"SET k {n}") for n in range(50)], 0))
    triage.deadline = float("-inf")
    asyncio.run(triage.shrink_next(Mock(guarded=AsyncMock(return_value=[mismatch]))))
    (found,) = triage.findings()
    assert (found.reproduced, found.last_write, source.avoided) == (1, "", set())
    assert any("not minimal" in line for line in found.script)


def test_a_hang_is_replayed_once_and_its_server_is_stopped() -> None:
    trials = trials_with()
    trials.primary.execute.side_effect = NoReply("no reply within 10 s")
    triage = Triage(Source(Mock(), ["redis 7.0.15"], 1))
    triage.add(Observation(SUSPECTED_CRASH, [action("SPOP k")], 0))
    with pytest.raises(NoReply):
        asyncio.run(triage.shrink_next(trials))
    assert trials.primary.execute.await_count == trials.servers.stop.await_count == 1
    assert not triage.findings()
    assert asyncio.run(trials.unanswered()) == action("SPOP k")


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (b":1 +END", [1]),
        (b":1 -LOADING -LOADING", [1]),
        (b":1 -LOADING +END-2", [1]),
        (b":1 -WRONGTYPE +END +END-2", ExtraReply),
        (b":1 -WRONGTYPE :2 +END +END-2", ExtraReply),
        (b"+OK +QUEUED", [b"OK"]),
        (b":1 :2 +END", ExtraReply),
        (b":1 :2 *0 +END", ExtraReply),
        (b":1 :2", Interrupted),
    ],
)
def test_only_a_displaced_echo_proves_an_extra_reply(monkeypatch, sent, expected) -> None:
    async def outcome() -> object:
        reader = asyncio.StreamReader()
        reader.feed_data(sent.replace(b" ", b"\r\n").replace(b"END", END_MARK) + b"\r\n")
        reader.feed_eof()
        monkeypatch.setattr(asyncio, "open_connection", AsyncMock(return_value=(reader, Mock())))
        try:
            return await Pipeline(("mock", 1), Credentials(), 1).counted_calls(("INCR", "k"))
        except Interrupted as e:
            return type(e)

    assert asyncio.run(outcome()) == expected


def test_a_replay_cannot_use_the_scripts_of_earlier_replays() -> None:
    trials = trials_with()
    asyncio.run(trials.reset())
    assert (b"SCRIPT", b"FLUSH") in trials.primary.writer.calls.await_args.args


def test_only_an_empty_aof_excuses_the_bare_error_of_redis_6() -> None:
    def load(error: str, size: str) -> None:
        node = Mock(info=AsyncMock(return_value={"aof_current_size": size}))
        node.admin.call = AsyncMock(return_value=ResponseError(error))
        asyncio.run(reload(node, "aof", Mock()))

    load("", "0")
    for error, size in ("", "9"), ("unknown command", "0"):
        with pytest.raises(Rejected):
            load(error, size)


@pytest.mark.parametrize(("size", "is_bug"), [(2**63, True), (4096, False)])
def test_only_an_absurd_allocation_is_a_crash(size: int, is_bug: bool) -> None:
    line = f"Out Of Memory allocating {size} bytes"
    servers = Mock(_log_starts={"a": 0}, _exits=[Mock(process="a", code=-6)], _harmless_logs={})
    servers._log.return_value = f"{line}!\n\nSuspect RAM error?\n"
    servers._run.target.features = Mock(damage=(), crash_patterns=())
    assert ScratchServers.logged_crash(servers) == (Crash("exit code -6", line) if is_bug else None)
