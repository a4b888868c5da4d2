"""Selecting the containers that Sentinels monitor, and restoring containers after a run."""

import json

import pytest

from harness.environments.docker import clean
from harness.environments.members import Member
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.redis import discovery


def container(name: str, address: str) -> Member:
    return Member(kind="container", name=name, addresses=[address], aliases=[f"alias-{name}"])


def identify(monkeypatch, monitored) -> list[str]:
    def servers_in(member, port, login):
        kind = "sentinel" if member == SENTINEL else "node"
        return [discovery._Server(member, 6379, kind, ("", 0), login)]

    monkeypatch.setattr(discovery, "_servers_in", servers_in)
    monkeypatch.setattr(discovery, "_monitored_primaries", lambda sentinel: monitored.items())
    monkeypatch.setattr(
        discovery, "_replication_peers", lambda node: ["db1"] if node.member.name == "db2" else []
    )
    found = discovery.identify([*NODES, SENTINEL], None, Credentials())
    return [each.member.name for each in found.nodes] if found.monitors else []


NODES = [container(name, f"10.0.0.{i}") for i, name in enumerate(["db1", "db2", "cache"])]
SENTINEL = container("sentinel", "10.0.0.9")


@pytest.mark.parametrize(
    ("monitored", "watched", "left_out"),
    [
        ({"shop": {"10.0.0.0", "alias-db2"}}, ["db1", "db2"], "cache, which no Sentinel monitors"),
        ({"shop": {"db1"}}, ["db1", "db2"], "cache"),  # a replica that is not listed yet
        ({"other": {"10.9.9.9"}}, [], "sentinel, a Sentinel that monitors other servers"),
        ({"shop": {"db1", "db2"}, "elsewhere": {"10.9.9.9"}}, ["db1", "db2"], "cache"),
    ],
)
def test_only_containers_that_sentinels_monitor_become_nodes(
    monkeypatch, capsys, monitored, watched, left_out
):
    assert identify(monkeypatch, monitored) == watched
    assert f"ignoring container {left_out}" in capsys.readouterr().err


def test_sentinels_of_two_primaries_are_refused(monkeypatch):
    monitored = {"shop": {"db1"}, "cache": {"cache"}}
    with pytest.raises(UsageError, match="several primaries \\(shop, cache\\); use --label"):
        identify(monkeypatch, monitored)


@pytest.mark.parametrize(("failed", "code"), [([], None), (["container a: gone", "b"], 1)])
def test_failure_to_restore_a_container_is_reported(monkeypatch, failed, code):
    monkeypatch.setattr(clean, "connect", lambda engine: "the engine")
    monkeypatch.setenv("DOCKER_HOST", "unix:///unused.sock")
    calls = []
    monkeypatch.setattr(clean, "restore", lambda *given: calls.append(given) or failed)
    monkeypatch.setattr(clean.sys, "argv", ["clean", "restore", "table", json.dumps({"a": {}})])
    if code is None:
        clean.main()
    else:
        with pytest.raises(SystemExit, match="container a: gone; b"):
            clean.main()
    assert calls == [("the engine", "table", {"a": {}})]
