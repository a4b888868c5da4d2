"""A shrunk script yields the narrowest trigger that later rounds must avoid."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.errors import UsageError
from harness.history.event_types.mismatches import Mismatch
from harness.plugins.fuzzers.differential.actions import action
from harness.plugins.fuzzers.differential.rounds import (
    EVENT_NAMES,
    EVICTION,
    FULL_RESYNC,
    REPLICA_RELOAD,
    Source,
    parse_triggers,
)
from harness.plugins.fuzzers.differential.triage import Observation, Triage


@pytest.mark.parametrize(
    ("failing", "earlier", "trigger"),
    [
        (action("SET k 1 NX"), "", "SET NX"),
        (action("SET k 1 NX"), "SET XX", "SET NX"),
        (action("MULTI", "SPOP k", "EXEC"), "", "SPOP IN MULTI"),
        (EVICTION, "", "an eviction"),
    ],
)
def test_trigger(failing, earlier: str, trigger: str) -> None:
    mismatch = Mismatch(comparison="replica", aspect="value")
    source = Source(Mock(), ["redis 7.0.15"], 1)
    source.avoid(earlier)
    triage = Triage(source)
    triage.add(Observation(mismatch, [failing], 0))
    triage.deadline = float("-inf")
    asyncio.run(triage.shrink_next(Mock(guarded=AsyncMock(return_value=[mismatch]))))
    assert [found.trigger for found in triage.findings()] == [trigger]
    assert trigger in source.avoided or source.avoided_events == [failing]


def test_the_third_form_of_one_bug_avoids_the_whole_command() -> None:
    mismatch = Mismatch(comparison="replica", aspect="value")
    triage = Triage(source := Source(Mock(), ["redis 7.0.15"], 1))
    triage.deadline = float("-inf")
    for option in ("NX", "XX", "GET"):
        triage.add(Observation(mismatch, [action(f"SET k 1 {option}")], 0))
        asyncio.run(triage.shrink_next(Mock(guarded=AsyncMock(return_value=[mismatch]))))
    assert source.avoided == {"SET NX", "SET XX", "SET"}


@pytest.mark.parametrize("event", [FULL_RESYNC, REPLICA_RELOAD])
@pytest.mark.parametrize(
    ("write", "is_lost_in_rdb", "avoided"),
    [("SADD k 1", False, set()), ("SADD k 1", True, {"SADD"}), ("SET k 1 PX 9", False, {"SET PX"})],
)
def test_an_event_is_avoided_only_if_it_is_the_cause(event, write, is_lost_in_rdb, avoided) -> None:
    async def replay(actions, comparison, pipelined):
        fails = is_lost_in_rdb if comparison == "rdb" else event in actions
        return [Mismatch(comparison=comparison, aspect="value")] * fails

    source = Source(Mock(), ["redis 7.0.15"], 1)
    triage = Triage(source)
    mismatch = Mismatch(comparison="replica", aspect="value")
    triage.add(Observation(mismatch, [action(write), event], 0))
    triage.deadline = float("-inf")
    asyncio.run(
        triage.shrink_next(Mock(omitted={}, replay=replay, guarded=lambda replayed: replayed))
    )
    assert source.avoided == avoided
    assert source.avoided_events == ([] if avoided else [event])
    assert [bool(found.event) for found in triage.findings()] == [not is_lost_in_rdb]


def test_commands_of_any_server_and_events_can_be_avoided() -> None:
    triggers = ["xtrim minid", "SPOP IN MULTI", "HEXPIRE", "MODULE.ADD", *EVENT_NAMES.values()]
    assert parse_triggers(", ".join(triggers), Mock(names={"MODULE.ADD"})) == triggers
    assert parse_triggers("", Mock(names=())) == []


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("XTRMI MINID", "XTRIM"), ("eviction", "an eviction"), ("XGROUP|SETID", "XGROUP SETID")],
)
def test_a_misspelled_trigger_is_refused(typed, meant) -> None:
    with pytest.raises(UsageError, match=f"did you mean '{meant}'"):
        parse_triggers(f"SET,{typed}", Mock(names=()))


@pytest.mark.parametrize("pause", [[], ["DEBUG SLEEP 0.003"]])
def test_the_script_of_a_wrong_reply_waits_until_a_short_ttl_has_ended(pause) -> None:
    mismatch = Mismatch(comparison="replies", reference="the model", aspect="result of GET")
    triage = Triage(Source(Mock(), ["redis 7.0.15"], 1))
    triage.add(Observation(mismatch, list(map(action, ["PEXPIRE k 1", *pause, "GET k"])), 0))
    triage.deadline = float("-inf")
    asyncio.run(triage.shrink_next(Mock(guarded=AsyncMock(return_value=[mismatch]))))
    assert triage.findings()[0].script == ["PEXPIRE k 1", "DEBUG SLEEP 0.003", "GET k"]
