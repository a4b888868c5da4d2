"""A fault's requirement on the environment agrees with `isinstance`."""

import random
from types import SimpleNamespace

import pytest

from harness.environments import protocol
from harness.environments.simulated import SimulatedEnvironment
from harness.nemesis.availability import unavailable_reason
from tests.support.exploration import seeds

PROTOCOLS = [each for name, each in vars(protocol).items() if name.startswith("Can")]


@pytest.mark.parametrize("seed", seeds(5))
def test_missing_and_disabled_members_count_as_with_isinstance(seed, tmp_path):
    rng = random.Random(seed)
    whole = SimulatedEnvironment(protocol.EnvironmentOptions(nodes=3, run_dir=tmp_path))
    members = {name: getattr(whole, name) for name in dir(whole) if not name.startswith("_")}
    for kind in PROTOCOLS:
        env = SimpleNamespace(**members)
        name = rng.choice([each for each in vars(kind) if not each.startswith("_")] or ["kill"])
        if rng.random() < 0.4:
            setattr(env, name, None)
        elif rng.random() < 0.5:
            vars(env).pop(name, None)
        reason = unavailable_reason(None, env, environment=(kind, "cannot do that"))
        assert (reason is None) == isinstance(env, kind), (kind, name)
