"""A pytest plugin that archives the folders of each failed test next to the `--junit-xml` file.

pytest deletes its temporary folders three sessions later, and a failure on real servers may never
recur. `--basetemp` would keep them, but servers that run as other users cannot enter a checkout in
a home directory, and socket paths there can be too long.
"""

import contextlib
import os
import re
import tarfile
import zlib
from pathlib import Path

import pytest

MAX_FILE_BYTES = 50_000_000  # larger files are disk images and preallocated logs
_created_by_fixture = {}


def pytest_runtest_logstart():
    _created_by_fixture.pop("tmp_path", None)  # the previous test's


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef, request):
    """Record the folders of each fixture, because several tests may examine one shared run."""
    if "tmp_path_factory" not in fixturedef.argnames:
        return (yield)
    if fixturedef.argname == "tmp_path":  # too frequent to list the parent folder each time
        folder = yield
        _created_by_fixture["tmp_path"] = {folder}
        return folder
    parent = request.getfixturevalue("tmp_path_factory").getbasetemp()
    before = set(parent.iterdir())
    try:
        return (yield)
    finally:
        # The fixtures of a session are daemons and installations, not runs.
        if fixturedef.scope != "session":
            _created_by_fixture[fixturedef.argname] = set(parent.iterdir()) - before


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and (junit := item.config.getoption("xmlpath", None)):
        names = getattr(item, "fixturenames", ())
        if folders := [each for name in names for each in _created_by_fixture.get(name, ())]:
            name = re.sub(r"\W+", "-", item.name)[:100]
            parent = item.config.invocation_params.dir / Path(junit).parent
            archive = parent / f"{name}-{zlib.crc32(item.nodeid.encode()):08x}.tar.gz"
            _archive(folders, archive)
            report.sections.append(("folders of this test", str(archive)))
    return report


def _archive(folders, archive):
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for folder in {each.resolve() for each in folders}:  # pytest links to each newest folder
            for path in (Path(at, name) for at, _, names in os.walk(folder) for name in names):
                # The test's servers still run, and may delete a file at any time.
                with contextlib.suppress(OSError):
                    tar.add(path, str(path.relative_to(folder.parent)), filter=_unless_large)


def _unless_large(member):
    return member if member.size <= MAX_FILE_BYTES else None
