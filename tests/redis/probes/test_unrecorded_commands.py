"""Detecting commands that servers executed but the recorder did not see."""

from __future__ import annotations

import asyncio
import socket
from collections import Counter

from harness.history.event_types.application import UnrecordedTrafficSeen
from harness.redis.probes.bypass import BypassProbe, script_may_call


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
        "n1": {"eval": 2}
    }
    traffic = probe_foreign_traffic(executed=56, answered=0, scripts=(54, 54))
    assert (traffic.written, traffic.of_scripts) == ({"n1": {"set": 56}}, ["set"])


def test_a_script_that_computes_a_name_may_call_any_command() -> None:
    def may_increment(source: str) -> bool:
        return script_may_call({("n1", b"EVAL")}, [source])("incr")

    assert may_increment("redis.call(ARGV[1], KEYS[1])")
    assert may_increment("server.pcall('in' .. ARGV[1], KEYS[1])")
    assert not may_increment("redis.call( 'SET', KEYS[1], redis.call('TIME')[1])")
