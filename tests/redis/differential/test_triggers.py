"""A shrunk script yields the narrowest trigger that later rounds must avoid."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.history.differential_events import Mismatch
from harness.redis.differential.actions import action
from harness.redis.differential.rounds import EVICTION, Source
from harness.redis.differential.triage import Observation, Triage


@pytest.mark.parametrize(
    ("failing", "earlier", "trigger"),
    [
        (action("SET k 1 NX"), "", "SET NX"),
        (action("SET k 1 NX"), "SET XX", "SET"),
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
