"""SECURITY.md lists every environment, secret variable and fault on external servers."""

import re

from harness.registry import names
from tests.conftest import ROOT

PAGE = (ROOT / "SECURITY.md").read_text(encoding="utf-8")


def all_source_text() -> str:
    files = [*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]
    return "\n".join(path.read_text(encoding="utf-8") for path in files)


def test_each_environment_has_its_row() -> None:
    rows = re.findall(r"^\| `([a-z-]+)`", PAGE, re.MULTILINE)
    assert sorted(rows) == names("harness.environments")


def test_each_environment_variable_with_a_secret_is_documented() -> None:
    secret = set(re.findall(r'"(HARNESS_[A-Z_]*(?:PASSWORD|SECRET))"', all_source_text()))
    assert len(secret) >= 3
    assert {name for name in secret if name not in PAGE} == set()


def test_faults_on_external_servers_are_documented() -> None:
    page = (ROOT / "docs/reference/environments.md").read_text(encoding="utf-8")
    _, _, listed = page.partition("\n### Commands to the servers\n")
    faults = re.findall(r"^\| `([a-z-]+)` \|", listed, re.MULTILINE)
    assert faults
    assert [name for name in faults if f"`{name}`" not in PAGE] == []
