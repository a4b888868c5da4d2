"""Replaces the runs of `harness demo` with simulated runs."""

import msgspec

from harness.redis.demo import DemoRun
from harness.spec import Spec

ORIGINAL_SPEC_METHOD = DemoRun.spec


def simulated_spec(side: DemoRun, binary: str | None = None) -> Spec:
    target = "redis-model" if side.target == "redis" else side.target
    spec = ORIGINAL_SPEC_METHOD(side)
    return msgspec.structs.replace(spec, target=target, environment="simulated", seed=1)
