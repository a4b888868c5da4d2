"""Where the workload `blocking` may run. `tests/calibration` has its complete runs."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from harness.errors import UsageError
from harness.redis.blocking.workload import Blocking
from harness.workloads.base import WorkloadOptions


def test_servers_that_the_harness_did_not_start_are_refused() -> None:
    workload = Blocking(WorkloadOptions(nodes=("n1",), concurrency=1, owned=False))
    with pytest.raises(UsageError, match="only on servers that the harness starts"):
        workload.require_target(Mock())
