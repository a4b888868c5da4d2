"""Selecting the containers that Sentinels monitor, and restoring containers after a run."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from harness.environments.docker import clean
from harness.environments.plugins import Server
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.redis import discovery


def container(name: str, address: str) -> Server:
    network = {"IPAddress": address, "Aliases": [f"alias-{name}"]}
    attrs = {"NetworkSettings": {"Networks": {"shop": network}}}
    return Server(SimpleNamespace(name=name, attrs=attrs, labels={}), 6379)


NODES = [container(name, f"10.0.0.{i}") for i, name in enumerate(["db1", "db2", "cache"])]
SENTINEL = container("sentinel", "10.0.0.9")


@pytest.mark.parametrize(
    ("monitored", "watched", "left_out"),
    [
        ({"shop": {"10.0.0.0", "alias-db2"}}, ["db1", "db2"], "cache, which no Sentinel monitors"),
        ({"other": {"10.9.9.9"}}, [], "sentinel, a Sentinel that monitors other servers"),
        ({"shop": {"db1", "db2"}, "elsewhere": {"10.9.9.9"}}, ["db1", "db2"], "cache"),
    ],
)
def test_only_containers_that_sentinels_monitor_become_nodes(
    monkeypatch, capsys, monitored, watched, left_out
):
    monkeypatch.setattr(
        discovery, "_monitored_primaries", lambda sentinel, credentials: iter(monitored.items())
    )
    selected = discovery._monitored_nodes(NODES, [SENTINEL], Credentials())
    assert [each.container.name for each in selected] == watched
    assert f"ignoring container {left_out}" in capsys.readouterr().err


def test_sentinels_of_two_primaries_are_refused(monkeypatch):
    monitored = {"shop": {"db1"}, "cache": {"cache"}}
    monkeypatch.setattr(
        discovery, "_monitored_primaries", lambda sentinel, credentials: iter(monitored.items())
    )
    with pytest.raises(UsageError, match="several primaries \\(shop, cache\\); use --label"):
        discovery._monitored_nodes(NODES, [SENTINEL], Credentials())


@pytest.mark.parametrize(("failed", "code"), [([], None), (["container a: gone", "b"], 1)])
def test_failure_to_restore_a_container_is_reported(monkeypatch, failed, code):
    monkeypatch.setattr(clean, "connect", lambda: "the engine")
    calls = []
    monkeypatch.setattr(clean, "restore", lambda *given: calls.append(given) or failed)
    monkeypatch.setattr(clean.sys, "argv", ["clean", "restore", "table", json.dumps({"a": {}})])
    if code is None:
        clean.main()
    else:
        with pytest.raises(SystemExit, match="container a: gone; b"):
            clean.main()
    assert calls == [("the engine", "table", {"a": {}})]
