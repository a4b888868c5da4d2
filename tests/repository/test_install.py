"""The Makefile's installer, its pinned versions, and the limits of the workflows."""

import json
import sys

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.conftest import ROOT
from tools import install


def test_every_requirement_is_pinned_to_an_allowed_version():
    lines = install.constraints_for("pinned").splitlines()
    pins = [Requirement(line) for line in lines if not line.startswith("#")]
    for text in (*install.BUILD_TOOLS, *install.DEPENDENCIES, *install.EXTRAS["test"]):
        wanted = Requirement(text)
        name = canonicalize_name(wanted.name)
        versions = [str(pin.specifier).removeprefix("==") for pin in pins if pin.name == name]
        assert versions, f"{text} is not pinned: run make lock"
        assert all(each in wanted.specifier for each in versions), f"{text}: run make lock"


def test_the_pins_have_no_download_addresses():
    assert "://" not in install.constraints_for("pinned")
    packages = json.loads((ROOT / "package-lock.json").read_text())["packages"]
    assert [name for name, package in packages.items() if "resolved" in package] == []


def test_every_dependency_has_a_lowest_version():
    assert install.lowest_versions(["a[b]>=7.2,<8", "c"]) == ["a[b]==7.2,<8"]
    assert len(install.lowest_versions(install.DEPENDENCIES)) == len(install.DEPENDENCIES)


def test_uv_uses_the_package_sources_of_pip():
    config = ":env:.index-url='b'\nglobal.index-url='a'\ninstall.find-links='\\nx\\ny'\n"
    variables = install.uv_variables(config)
    assert (variables["UV_INDEX_URL"], variables["UV_FIND_LINKS"]) == ("b", "x,y")


def test_a_step_shows_its_output_only_if_it_fails(capfd):
    install.run_step("succeed", sys.executable, "-c", "print(' + lupa==2.8')")
    with pytest.raises(install.StepFailed, match="first\nsecond\n\nCould not build"):
        install.run_step("build", sys.executable, "-uc", "print('first'); exit('second')")
    assert capfd.readouterr() == ("", "")


def test_a_source_build_of_lupa_gives_a_warning(capsys):
    install.run_step("install", sys.executable, "-c", "print('   Building lupa==2.8')")
    assert capsys.readouterr().err == install.LUPA_WARNING + "\n"


@pytest.mark.parametrize("path", sorted(ROOT.glob(".github/workflows/*")), ids=lambda p: p.name)
def test_workflows_limit_their_permissions_and_time(path):
    workflow = yaml.safe_load(path.read_text())
    assert workflow["permissions"] == {"contents": "read"}
    assert all("timeout-minutes" in job for job in workflow["jobs"].values())
