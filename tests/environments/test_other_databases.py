"""etcd survives faults in every environment, as a bundled target and as a described cluster."""

from __future__ import annotations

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

pytestmark = pytest.mark.real

EXAMPLES = Path(__file__).parents[2] / "examples"
FAULTS = ("partition", "kill", "pause", "membership")
DESCRIBED = (str(EXAMPLES / "etcd.toml"), "--driver", f"node {EXAMPLES / 'etcd.mjs'}")
both_forms = pytest.mark.parametrize(
    "etcd", [DESCRIBED, ("--target", "etcd")], ids=["described", "bundled"]
)


@pytest.fixture(autouse=True)
def programs() -> None:
    for name in ("etcd", "etcdctl", "node"):
        skip_unless_available(shutil.which(name) is not None, f"{name} is not on PATH")


def check_valid(folder: Path, *options: str, **where) -> None:
    run = harness(
        folder, *options, "--nemesis", ",".join(FAULTS), "--time-limit", "30", "--rate", "100",
        "--seed", "1", **where,
    )  # fmt: skip
    assert run.code == 0, run.out + run.err
    assert all(run.effects(fault) for fault in FAULTS)


@pytest.mark.soak
@both_forms
def test_as_local_processes(tmp_path: Path, etcd) -> None:
    check_valid(tmp_path, *etcd)


@pytest.mark.soak
@both_forms
@pytest.mark.usefixtures("namespaces")
def test_in_namespaces(tmp_path: Path, etcd) -> None:
    check_valid(tmp_path, *etcd, "--env", "netns")


@pytest.mark.soak
@both_forms
def test_in_containers(tmp_path: Path, etcd, engine) -> None:
    check_valid(tmp_path, *etcd, "--env", "docker", prefix=engine.prefix, env=engine.env)


@pytest.mark.soak
@both_forms
@pytest.mark.parametrize("upload", [(), ("--upload",)], ids=["installed", "uploaded"])
def test_on_ssh_hosts(tmp_path: Path, etcd, ssh, upload) -> None:
    check_valid(tmp_path, *etcd, *ssh.options, *upload)


def check_up(folder: Path, *options: str, prefix=(), env=None) -> None:
    """Write through `harness up` after a fault, while a program polls for the leader."""
    leader = (
        """leader = { run = "etcdctl --endpoints {listen} endpoint status", match = 'B, true' }"""
    )
    text, count = re.subn(r"(?m)^leader = .*", leader, (EXAMPLES / "etcd.toml").read_text())
    assert count == 1
    (folder / "etcd.toml").write_text(text)
    call = partial(
        harness, folder, prefix=prefix, env={**(env or {}), "XDG_STATE_HOME": str(folder)}
    )
    up = call("etcd.toml", "--json", *options, command="up")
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
@pytest.mark.usefixtures("namespaces")
def test_up_in_namespaces(tmp_path: Path) -> None:
    check_up(tmp_path, "--env", "netns")


@pytest.mark.soak
def test_up_in_containers(tmp_path: Path, engine) -> None:
    check_up(tmp_path, "--env", "docker", prefix=engine.prefix, env=engine.env)


@pytest.mark.soak
def test_up_on_ssh_hosts(tmp_path: Path, ssh) -> None:
    check_up(tmp_path, *ssh.options)


@pytest.mark.soak
def test_an_image_runs_whatever_its_entry_point(tmp_path: Path, engine) -> None:
    files = {}
    for program in map(Path, map(shutil.which, ("etcd", "etcdctl"))):
        files |= server_files(program)
        files[f"/own/{program.name}"] = files.pop(str(program))
    changes = ['ENTRYPOINT ["/absent"]', 'CMD ["--absent"]', "USER absent", "ENV PATH=/own"]
    name = image.build_if_missing(engine.client(), files, changes)
    run = harness(
        tmp_path, *DESCRIBED, "--image", name, "--workload", "set", "--time-limit", "3",
        "--overtime", "30", prefix=engine.prefix, env=engine.env,
    )  # fmt: skip
    assert run.code == 0, run.out + run.err


@pytest.mark.soak
@pytest.mark.parametrize(
    ("start", "message"),
    [("no-such-server {port}", "pass --image"), ("sleep --port {port}", "unrecognized option")],
)
def test_a_container_that_cannot_start_gives_the_reason(
    tmp_path: Path, engine, start: str, message: str
) -> None:
    (tmp_path / "db.toml").write_text(f'[database]\nprotocol = "redis"\nstart = "{start}"\n')
    run = harness(tmp_path, "db.toml", "--env", "docker", prefix=engine.prefix, env=engine.env)
    (line,) = run.error_lines()
    assert message in line
