"""Tests how the output of a step is matched."""

import asyncio
import re
from unittest.mock import AsyncMock, Mock

import pytest

from harness import EnvironmentFailed, TargetOptions
from harness.environments.protocol import MAX_OUTPUT_BYTES
from targets.custom.steps import NoMatch, StepRunner


@pytest.mark.parametrize(("size", "error"), [(10, NoMatch), (MAX_OUTPUT_BYTES, EnvironmentFailed)])
def test_truncated_output_does_not_mean_no(monkeypatch, size, error):
    runner = StepRunner(Mock(), Mock(pattern=lambda *_: re.compile("n2")), TargetOptions())
    monkeypatch.setattr(runner, "_output", AsyncMock(return_value="x" * size))
    with pytest.raises(EnvironmentFailed) as raised:
        asyncio.run(runner.run("member", Mock(), Mock(), 1))
    assert raised.type is error
