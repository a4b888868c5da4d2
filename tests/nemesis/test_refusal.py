"""A refused fault has its real reason, and only environments that would help are recommended."""

import re

import pytest

from harness.cli.list_ import find_deployments
from harness.errors import UsageError
from harness.nemesis import catalogue
from harness.nemesis.refusal import deployments_like, explain_refusal
from harness.running.building.assembly import assemble
from harness.spec import Spec

ADVICE = "; the fault is available with --env "


@pytest.mark.slow
@pytest.mark.parametrize("name", ["memorydb", "redis-model", "cluster", "sentinel", "etcd"])
def test_every_recommended_environment_supports_the_fault_for_that_target(name):
    found, missing = find_deployments(name)
    if name not in found:
        pytest.skip(missing[name])
    listed = {env.name: (target, env) for target, env in found[name]}
    recommended = 0
    for target, env in listed.values():
        alike = deployments_like(target, env)
        for fault in catalogue.all_faults():
            reason, _, advice = (explain_refusal(fault, target, env, alike) or "").partition(ADVICE)
            assert not re.search(r"--env (?!-)", reason), fault.name
            for other in re.split(", | or ", advice) if advice else ():
                assert fault.available(*listed[other]) is None, (fault.name, env.name, other)
                recommended += 1
    assert recommended


@pytest.mark.parametrize(
    ("environment", "fault", "parameters", "ending"),
    [
        ("simulated", "partition-bus", {}, "is not a Redis Cluster (supported by: cluster)"),
        ("simulated", "partition", {"kind": "bus"}, "not a Redis Cluster (supported by: cluster)"),
        ("local", "buggify", {}, f"cannot act inside servers{ADVICE}simulated"),
        ("local", "power", {"victim": "zone"}, f"(--env-option zones=2ms){ADVICE}simulated"),
    ],
)
def test_a_refusal_names_the_real_obstacle(tmp_path, environment, fault, parameters, ending):
    given = {fault: parameters} if parameters else {}
    spec = Spec(target="memorydb", environment=environment, nemesis=fault, fault_parameters=given)
    with pytest.raises(UsageError, match=f"{re.escape(ending)}$"):
        assemble(spec, tmp_path)
