"""A pytest plugin that gives each session a temporary directory of its own.

Every run executes the cleanup journals that killed runs left in the temporary directory, and prints
the outcome. In the machine's directory, one journal of an interrupted session or of the developer's
own run would change the output of every later test.
"""

import os
import shutil
import tempfile
from pathlib import Path

import pytest


def pytest_configure(config):
    if hasattr(config, "workerinput"):  # xdist's workers inherit the variables
        return
    shared = tempfile.gettempdir()
    folder = Path(tempfile.mkdtemp(prefix="harness-tests-"))
    folder.chmod(0o1777)  # as /tmp, because some tests run programs as other users
    patch = pytest.MonkeyPatch()
    # `tmp_path` stays where it is, so that pytest can keep the folders of failed tests.
    patch.setenv("PYTEST_DEBUG_TEMPROOT", os.environ.get("PYTEST_DEBUG_TEMPROOT", shared))
    patch.setenv("TMPDIR", str(folder))
    patch.setattr(tempfile, "tempdir", str(folder))
    config.add_cleanup(lambda: shutil.rmtree(folder, ignore_errors=True))
    config.add_cleanup(patch.undo)


@pytest.fixture(scope="session", autouse=True)
def isolate_nested_sessions(tmp_path_factory):
    """Put the folders of a pytest that a test starts into this session's temporary directory.

    When pytest exits, it deletes the folders of older sessions next to its own. For those of a
    whole stage, that can take minutes.
    """
    tmp_path_factory.getbasetemp()  # reads the variable
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTEST_DEBUG_TEMPROOT")
        yield
