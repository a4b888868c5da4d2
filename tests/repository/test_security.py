"""SECURITY.md lists every environment, secret variable and fault on external servers."""

from __future__ import annotations

import re

from harness.registry import names
from tests.conftest import ROOT

PAGE = (ROOT / "SECURITY.md").read_text(encoding="utf-8")


def sources() -> str:
    files = [*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]
    return "\n".join(path.read_text(encoding="utf-8") for path in files)


def test_each_environment_has_its_row() -> None:
    rows = re.findall(r"^\| `([a-z-]+)`", PAGE, re.MULTILINE)
    assert sorted(rows) == names("harness.environments")


def test_each_secret_in_a_variable_is_named() -> None:
    secret = set(re.findall(r'"(HARNESS_[A-Z_]*(?:PASSWORD|SECRET))"', sources()))
    assert len(secret) >= 3
    assert {name for name in secret if name not in PAGE} == set()


def test_faults_on_servers_of_others_are_named() -> None:
    page = (ROOT / "docs" / "environments.md").read_text(encoding="utf-8")
    _, _, listed = page.partition("\n### Commands to the servers\n")
    there = re.findall(r"^\| `([a-z-]+)` \|", listed, re.MULTILINE)
    assert there
    assert [name for name in there if f"`{name}`" not in PAGE] == []
