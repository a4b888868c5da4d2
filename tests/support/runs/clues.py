"""Builds a checked run from events, and extracts the clues of its violations."""

import os
from pathlib import Path
from unittest.mock import Mock

from msgspec.structs import replace

from harness.campaigns.clues import Clues, clues_of
from harness.history import events
from harness.history.operations import History
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.judging.violations import violations
from harness.plugins.fuzzers.hunts import symptoms
from harness.redis.symptoms import commands
from harness.redis.track_record import SymptomTest
from harness.spec import Spec


def is_of_commands(test: SymptomTest) -> bool:
    """Return whether a symptom belongs to the bugs in commands, which have their own tests."""
    return test.__module__ in (commands.__name__, symptoms.__name__)


def redis_8_run(*found: object, version: str = "Redis 8.8.0") -> Mock:
    history = History()
    for each in found:
        history += events.operations(each, None, len(history), 0)
    checked = Mock(recorded=Recorded(history), results=Mock(violations=[]))
    checked.run.path = Path(os.devnull)  # a folder without logs
    checked.record = RunRecord(
        spec=Spec(target="redis"),
        command="",
        target=TargetInfo(target="redis", version=version),
        environment=EnvironmentInfo(environment="simulated"),
        clients_began="2026-12-31T08:59:50+00:00",
    )
    return checked


def checked_clues(run: Mock, check: str, checker) -> list[Clues]:
    """Return the clues of a checker's violations, after removing all their wording."""
    run.results.claims = {check: checker.check(run.recorded)}
    found = violations(run.results, run.recorded)
    return [clues_of(replace(each, sentence="", heading="", summary=""), run) for each in found]
