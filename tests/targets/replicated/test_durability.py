"""Tests the warnings about servers that may lose data when killed."""

import asyncio
from typing import Any, cast

import pytest

from harness.errors import EnvironmentFailed
from targets.control import ControlPath
from targets.replicated.guarantees import (
    data_loss_reason,
    data_loss_reason_of_nodes,
    query_persistence_settings,
)


@pytest.mark.parametrize(
    ("appendonly", "appendfsync", "save", "expected_reason"),
    [
        ("no", "always", "", "restarts empty"),
        ("no", "always", "3600 1", "since its last snapshot"),
        ("yes", "everysec", "", "can lose the last 2 s of writes"),
        ("yes", "no", "", None),  # written data survives a process crash, though not a power loss
        ("yes", "always", "3600 1", None),
    ],
)
def test_weak_persistence_settings_are_described(
    appendonly: str, appendfsync: str, save: str, expected_reason: str | None
) -> None:
    why = data_loss_reason({"appendonly": appendonly, "appendfsync": appendfsync, "save": save})
    assert why is None if expected_reason is None else expected_reason in str(why)


class FakeServers:
    """Fake nodes that reply to CONFIG GET."""

    async def ask_all(self, node: str, *commands: tuple[str, ...]) -> list[Any]:
        if node == "silent":
            raise EnvironmentFailed("silent does not answer")
        unusable_replies: dict[str, Any] = {"none": [], "polite": "OK", "counts": 1}
        settings = {"appendonly": "no", "appendfsync": "always", "save": ""}
        return [unusable_replies.get(node, [name, settings[name]]) for *_, name in commands]


def test_servers_that_hide_their_persistence_settings_are_skipped() -> None:
    nodes = ["silent", "none", "polite", "counts", "n1", "n2"]
    found = asyncio.run(query_persistence_settings(cast(ControlPath, FakeServers()), nodes))
    assert [*found] == ["n1", "n2"]
    assert str(data_loss_reason_of_nodes(found)).startswith("n1, n2 run without persistence ")
    assert data_loss_reason_of_nodes({}) is None
