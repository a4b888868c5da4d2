"""Described databases under `harness up`, and in images. See also `test_valid_runs.py`."""

import json
import re
import shutil
import subprocess
from functools import partial
from pathlib import Path

import pytest

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from tests.conftest import skip_unless_available
from tests.environments.conftest import harness
from tests.support.conditions import wait_until
from tests.support.environments.deployments import Deployment, case
from tests.support.exploration import soak

pytestmark = pytest.mark.real

EXAMPLES = Path(__file__).parents[2] / "examples"
DESCRIBED = (str(EXAMPLES / "etcd.toml"), "--driver", f"node {EXAMPLES / 'etcd.mjs'}")


@pytest.fixture(autouse=True)
def programs() -> None:
    for name in ("etcd", "etcdctl", "node"):
        skip_unless_available(shutil.which(name) is not None, f"{name} is not on PATH")


@pytest.mark.parametrize(
    "environment", [case("netns"), case("docker", soak=True), case("ssh", soak=True)]
)
def test_up_serves_writes_during_faults(deployment: Deployment, tmp_path: Path) -> None:
    """Write through `harness up` after a fault, while a program polls for the leader."""
    leader = (
        """leader = { run = "etcdctl --endpoints {listen} endpoint status", match = 'B, true' }"""
    )
    text, count = re.subn(r"(?m)^leader = .*", leader, (EXAMPLES / "etcd.toml").read_text())
    assert count == 1
    (tmp_path / "etcd.toml").write_text(text)
    prefix, env = deployment.prefix, {**deployment.env, "XDG_STATE_HOME": str(tmp_path)}
    call = partial(harness, tmp_path, prefix=prefix, env=env)
    up = call("etcd.toml", "--json", *deployment.options, command="up")
    assert up.code == 0, up.err
    try:
        endpoint = "{DATABASE_HOST}:{DATABASE_PORT}".format(**json.loads(up.out)["variables"])
        put = [*prefix, "etcdctl", "--endpoints", endpoint, "put", "a", "1"]
        for fault in ("pause", "kill"):
            assert call(fault, "primary", command="fault").code == 0
            wait_until(lambda: subprocess.run(put, check=False).returncode == 0)
            assert call(command="heal").code == 0
    finally:
        down = call(command="down")
    assert down.code == 2, down.out + down.err
    assert [down.results["claims"][name]["valid"] for name in ("crashes", "recovers")] == [True] * 2


@pytest.mark.soak
def test_an_image_runs_whatever_its_entry_point(tmp_path: Path, engine) -> None:
    files = {}
    for program in map(Path, map(shutil.which, ("etcd", "etcdctl"))):
        files |= server_files(program)
        files[f"/own/{program.name}"] = files.pop(str(program))
    changes = ['ENTRYPOINT ["/absent"]', 'CMD ["--absent"]', "USER absent", "ENV PATH=/own"]
    name = image.build_if_missing(engine.client(), files, changes)
    run = harness(
        tmp_path,
        *DESCRIBED,
        "--image",
        name,
        "--workload",
        "set",
        "--time-limit",
        "1",
        "--nodes=1",
        "--concurrency=2",
        "--overtime",
        "30",
        prefix=engine.prefix,
        env=engine.env,
    )
    assert run.code == 0, run.out + run.err


@pytest.mark.parametrize(
    ("start", "message"),
    [("no-such-server {port}", "pass --image"), soak("sleep --port {port}", "unrecognized option")],
)
def test_a_container_that_cannot_start_gives_the_reason(
    tmp_path: Path, engine, start: str, message: str
) -> None:
    (tmp_path / "db.toml").write_text(f'[database]\nprotocol = "redis"\nstart = "{start}"\n')
    run = harness(tmp_path, "db.toml", "--env", "docker", prefix=engine.prefix, env=engine.env)
    (line,) = run.error_lines()
    assert message in line
