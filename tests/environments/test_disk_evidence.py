"""A failing run keeps the damaged files of servers on other hosts and in containers."""

import pytest

from harness.results import disk_evidence
from tests.environments.conftest import run_in
from tests.environments.plans import OVERTIME, plan_options
from tests.support.environments.deployments import case

NEVER_SYNCS = "--option", "appendonly=yes", "--option", "appendfsync=no"


@pytest.mark.parametrize(
    ("environment", "options"),
    [
        case("ssh", ("--upload",), soak=True, id="ssh"),
        case("docker", (), soak=True, id="docker"),
    ],
)
def test_the_copies_show_what_a_power_failure_lost(deployment, options, tmp_path):
    plan = plan_options(tmp_path, [{"at_s": 1, "until_s": 2, "fault": "power-all"}], 4)
    server = "--target", "redis", *options, *NEVER_SYNCS
    result = run_in(deployment, tmp_path, *server, "--workload", "set", *OVERTIME, *plan)
    assert result.code == 1, result.out + result.err
    folders = [result.folder / each for each in disk_evidence.kept_folders(result.folder)]
    assert folders
    for folder in folders:
        (before,), (after,) = (folder.glob(f"{side}/**/*.incr.aof") for side in ("before", "after"))
        assert b"SADD" in before.read_bytes().upper()
        assert before.read_bytes() != after.read_bytes()
    assert ".incr.aof" in result.out
