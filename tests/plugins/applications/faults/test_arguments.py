"""The arguments and histories of the faults that act on applications: `command` and `half-open`."""

import asyncio
import random
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import redis

from harness.errors import UsageError
from harness.inputs.fault_parameters import parse_nemesis
from harness.nemesis.network import HalfOpen
from harness.nemesis.system import System
from harness.plugins.applications.background.database import Database
from harness.plugins.applications.background.fault_syntax import parse_fault
from harness.plugins.applications.faults.command import ERRORS, CommandFault
from harness.redis.client import DEFINITE_CODES
from harness.running.building.assembly import assemble
from harness.spec import Spec


@pytest.fixture
def system(tmp_path: Path) -> System[Any, Any]:
    spec = Spec(target="redis", workload="application", application="true")
    return assemble(spec, tmp_path).system


def parse(system: System[Any, Any], parameters: str, text: str = "command") -> dict[str, Any]:
    given = parse_nemesis(f"command:{parameters}")[1]["command"]
    return parse_fault(text, given, random.Random(0), system)[1]


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ('error=OOM:key="a:*"', {"action": "error", "error": "OOM", "key": "a:*"}),
        ("delay_ms=2s:key=12", {"action": "delay", "delay_ms": 2000, "key": "12"}),
        (
            "action=drop-reply:command=SET|INCR:count=2:victim=replica",
            {"action": "drop-reply", "command": "SET|INCR", "count": 2, "victim": "replica 1"},
        ),
    ],
)
def test_arguments(system: System[Any, Any], parameters: str, expected: dict[str, Any]) -> None:
    assert parse(system, parameters) == expected


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ("error=WRONGTYPE", "must be one of LOADING"),
        ("action=delay:error=OOM", "needs action=error"),
        ("error=OOM:delay_ms=5", "no effect"),
        ("command=SCRIPT LOAD", "names without arguments"),
        ("command=GET|", "names without arguments"),
        ("command=Z*", "names without arguments"),
        ("action=error:victim=nobody", "nobody"),
        ("command=@writes", "use @write or @read"),
        ("error=oom", "did you mean 'OOM'"),
        ("action=explode", "explode"),
    ],
)
def test_invalid_arguments(system: System[Any, Any], parameters: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse(system, parameters)


def test_the_node_can_follow_the_name(system: System[Any, Any]) -> None:
    assert parse(system, "action=error", "command n2")["victim"] == "n2"


def test_every_injected_error_means_that_the_command_was_not_executed() -> None:
    assert set(ERRORS) <= DEFINITE_CODES["plain-script"]


def test_the_sentence_names_the_commands_and_the_outcome() -> None:
    did = {"action": "error", "error": "OOM", "command": "SET", "key": "{a}*", "count": 2}
    assert CommandFault.describe(did) == (
        "SET commands on the keys {a}* were rejected with OOM",
        "at most 2",
    )


@pytest.mark.parametrize("answering", [0, 1])
def test_half_open_reports_when_keepalive_probes_are_still_answered(
    system: System[Any, Any], answering: int
) -> None:
    replies = {"silence_applications": [1, answering], "stats": []}
    system.env.proxy.send_command = AsyncMock(side_effect=lambda do, **_: replies.get(do))

    async def main() -> dict[str, Any]:
        injection = await HalfOpen().inject(system, {"victim": "n1"})
        assert (await injection.heal()).effective
        return injection.did

    did = asyncio.run(main())
    assert (did["applications"], did["after"]) == (1, "dead")
    assert ("keepalive" in HalfOpen.describe(did).detail) == bool(answering)


@pytest.mark.real
def test_the_fixture_injects_faults_into_an_open_connection(tmp_path: Path) -> None:
    with (
        Database(Spec(target="redis", nodes=1), tmp_path) as database,
        redis.Redis.from_url(database.url) as client,
    ):
        client.set("orders:1", 1)
        with database.fault("command", error="LOADING", key="orders:*", count=1) as fault:
            assert client.incr("other") == 1
            with pytest.raises(redis.BusyLoadingError):
                client.incr("orders:1")
            assert client.incr("orders:1") == 2
        assert fault["effect"] == {"matched": 2, "affected": 1}
        with (
            database.fault("command", action="drop-reply", command="INCRBY"),
            pytest.raises(redis.ConnectionError),
        ):
            client.incr("orders:1")
        assert client.get("orders:1") == b"3"
