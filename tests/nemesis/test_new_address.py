"""The targets and options with which `new-address` is available."""

from pathlib import Path
from typing import Any

import pytest

from harness.errors import UsageError
from harness.nemesis import catalogue
from harness.running.building.assembly import assemble
from harness.spec import Spec


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"target": "redis"}, None),
        ({"target": "sentinel"}, None),
        ({"target": "cluster", "nodes": 6}, None),
        ({"target": "memorydb"}, None),
        ({"target": "sentinel", "nodes": 1}, "increase --nodes"),
    ],
)
def test_availability(fields: dict[str, Any], reason: str | None, tmp_path: Path) -> None:
    parts = assemble(Spec(**fields), tmp_path)
    found = catalogue.fault("new-address").available(parts.target, parts.env)
    assert found is None if reason is None else reason in str(found)


def test_client_processes_are_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="would keep the old addresses"):
        assemble(Spec(target="redis", nemesis="new-address", client_processes=2), tmp_path)
