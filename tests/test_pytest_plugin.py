"""The pytest plugin in a sample project, with and without xdist."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.exploration import soak

SAMPLE = Path(__file__).with_name("extensions") / "sample_tests.py"

pytestmark = pytest.mark.real


@pytest.mark.parametrize("options", [soak([]), ["-n", "2"]], ids=["alone", "xdist"])
def test_plugin_reports_verdicts_and_usage_errors_in_a_sample_project(
    tmp_path: Path, options: list[str]
) -> None:
    shutil.copy(SAMPLE, tmp_path / "test_database.py")
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = --strict-markers\n")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options], cwd=tmp_path, capture_output=True, text=True,
        check=False,
    )  # fmt: skip
    assert re.search(r"4 failed, 3 passed.* 1 error", done.stdout), done.stdout + done.stderr
    assert "--nemesis was passed 2 times: pass one list" in done.stdout
    assert "harness takes only keyword arguments, such as target=" in done.stdout
    assert "harness_target: Expected `str`, got `bool` - at `$.options[...]`" in done.stdout
    assert "TestOfUnittest::test_nothing_is_lost - Failed: inval" in done.stdout
    assert re.search(r"FAILED .*test_nothing_is_lost - Failed: invalid: set: in \d", done.stdout)
    report = re.search(r"^report  (.*)$", done.stdout, re.MULTILINE)
    assert report is not None
    assert (tmp_path / report[1]).exists()
    assert "again   harness run --target redis-model" in done.stdout
