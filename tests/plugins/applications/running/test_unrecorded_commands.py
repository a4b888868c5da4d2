"""Detecting commands that servers executed but the recorder did not see."""

import asyncio
import math
import socket
from collections import Counter

import pytest

from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from harness.plugins.applications.recording import frames
from harness.plugins.applications.running.bypass import BypassProbe, max_script_calls
from tests.plugins.applications.recording.recording_builder import Tape


class FakeServerConnection:
    """A fake connection to a server that also has a client that bypasses the harness.

    The first poll reports no executed commands. Later polls report `executed` calls of SET and
    `scripts` calls of EVAL.
    """

    is_open = True

    def __init__(self, own: str, executed: int, scripts: int) -> None:
        self._own, self._executed, self._scripts, self._polls = own, executed, scripts, 0

    async def open(self) -> None:
        pass

    async def close(self) -> None:
        pass

    async def calls(self, *commands: tuple[str, ...]) -> list:
        if commands[0][0] == "COMMAND":
            return [[[name, 3, ["write"]] for name in commands[0][2:]]]
        count, scripts = (self._executed, self._scripts) if self._polls else (0, 0)
        self._polls += 1
        stats = f"run_id:a\r\nrole:master\r\ncmdstat_set:calls={count},failed_calls=0"
        stats += f"\r\ncmdstat_eval:calls={scripts},failed_calls=0"
        return [stats, f"id=1 addr={self._own} cmd=info\nid=2 addr=10.0.0.9:7 cmd=set"]


def probe_foreign_traffic(
    *, executed: int, answered: int, unanswered: int = 0, scripts=(0, 0)
) -> UnrecordedTrafficSeen:
    """Poll a fake server for commands that bypassed the recorder, and return what was detected.

    Args:
        executed: SET commands that the server executed, including calls from scripts.
        answered: Recorded SET commands that got a reply.
        unanswered: Recorded SET commands that got no reply.
        scripts: The number of scripts that the server executed, and the number that were recorded.
            Each script calls SET once.
    """
    with socket.create_server(("127.0.0.1", 0)) as own:
        server = FakeServerConnection("{}:{}".format(*own.getsockname()), executed, scripts[0])

        async def none() -> list[str]:
            return []

        async def run_probe() -> UnrecordedTrafficSeen:
            probe = BypassProbe(["n1"], lambda node: server, none)
            async with probe.watched():
                recorded = Counter({("n1", b"SET"): answered, ("n1", b"EVAL"): scripts[1]})
                texts = ["redis.call('SET', KEYS[1], 1)"] * scripts[1]
                return await probe.seen(+recorded, Counter({("n1", b"SET"): unanswered}), texts)

        return asyncio.run(run_probe())


def test_commands_without_a_reply_do_not_hide_foreign_writes() -> None:
    """If an unrecorded client was seen writing, every execution without a recorded reply counts."""
    assert probe_foreign_traffic(executed=9, answered=5, unanswered=8).written == {"n1": {"set": 4}}
    assert probe_foreign_traffic(executed=5, answered=5, unanswered=8).written == {}


def test_commands_of_recorded_scripts_are_not_counted_as_foreign() -> None:
    assert probe_foreign_traffic(executed=56, answered=0, scripts=(56, 54)).written == {
        "n1": {"eval": 2, "set": 2}
    }
    traffic = probe_foreign_traffic(executed=54, answered=0, scripts=(54, 54))
    assert (traffic.written, traffic.of_scripts) == ({"n1": {"set": 54}}, ["set"])


def test_more_calls_than_the_scripts_can_make_are_foreign() -> None:
    traffic = probe_foreign_traffic(executed=56, answered=0, scripts=(54, 54))
    assert (traffic.written, traffic.of_scripts) == ({"n1": {"set": 2}}, [])


@pytest.mark.parametrize(
    ("source", "bound"),
    [
        ("redis.call('get', 'for')", 0),
        ("redis.call('set', KEYS[1], 1) -- for a while", 10),
        ("if ARGV[1] then redis.call('SET', 1, 1) else redis.call(\"set\", 2, 2) end", 20),
        ("for i = 1, 3 do redis.call('SET', i, 1) end", math.inf),
        ("local function f() redis.call('SET', 1, 1) end f() f()", math.inf),
        ("repeat redis.call('GET', 1) until true", 0),
    ],
)
def test_only_a_script_without_repetition_has_a_bound(source, bound) -> None:
    assert max_script_calls({("n1", b"EVALSHA"): 10}, [source])("set") == bound


def test_a_script_that_computes_a_name_may_call_any_command() -> None:
    def may_increment(source: str) -> bool:
        return max_script_calls({("n1", b"EVAL"): 1}, [source])("incr") > 0

    assert may_increment("redis.call(ARGV[1], KEYS[1])")
    assert may_increment("server.pcall('in' .. ARGV[1], KEYS[1])")
    assert not may_increment("redis.call( 'SET', KEYS[1], redis.call('TIME')[1])")


class ScriptedServer(FakeServerConnection):
    """Replies to INFO with `info`, whose fields are separated by spaces."""

    def __init__(self, info: str) -> None:
        self.info = info

    async def calls(self, *commands: tuple[str, ...]) -> list:
        if commands[0][0] == "COMMAND":
            return await super().calls(*commands)
        return [self.info.replace(" ", "\r\n"), ""]


def poll_states(first: str, *later: str) -> tuple[BypassProbe, UnrecordedTrafficSeen]:
    server = ScriptedServer(first)
    probe = BypassProbe(["n1"], lambda node: server, None)

    async def poll() -> UnrecordedTrafficSeen:
        async with probe.watched():
            for server.info in later:
                await probe.before_fault()
            return await probe.seen({}, {}, ())

    return probe, asyncio.run(poll())


def test_a_promoted_replica_is_counted_from_its_last_poll_if_it_was_idle() -> None:
    replica = "run_id:a role:slave master_replid:x master_repl_offset:9 cmdstat_set:calls=5"
    primary = "run_id:a role:master master_replid:y master_replid2:x cmdstat_set:calls=6"
    assert poll_states(replica, f"{primary} second_repl_offset:10")[1].written == {"n1": {"set": 1}}
    assert poll_states(replica, f"{primary} second_repl_offset:40")[1].written == {}


def test_a_busy_server_has_not_denied_its_statistics() -> None:
    assert poll_states("BUSY", "run_id:a role:master cmdstat_set:calls=5")[1].untold is None


def test_commands_after_the_last_poll_hide_no_unrecorded_writes(tmp_path) -> None:
    old, new = (f"run_id:{name} role:master cmdstat_set:calls=1" for name in "ab")
    assert poll_states(old, old)[0].last_polls() == []
    assert [node for node, _ in poll_states(old, new)[0].last_polls()] == ["n1"]
    tape, polls = Tape(tmp_path / "traffic.bin"), []
    for connection in 1, 2:  # the second leads to the next process
        tape.open(connection)
        tape.add(frames.PORT, connection, b"5000")
        tape.exchange("SET a 1", connection=connection)
        polls = polls or [("n1", tape.time)]
        tape.exchange("SET a 2", connection=connection)
    assert tape.recording(last_polls=polls).executed == {("n1", b"SET"): 3}
