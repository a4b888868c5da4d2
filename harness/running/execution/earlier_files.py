"""Finds the files from before the run in which started servers keep data.

This is the evidence of existing data for a database that cannot count its keys.
"""

import contextlib
import os
import re
import shlex
import stat
from collections.abc import Iterator
from pathlib import Path

from harness.environments.data_files import OwnsDataFiles
from harness.environments.preload.declarations import IgnoredFiles
from harness.environments.preload.inspection import quote_path
from harness.environments.process_tree import ProcessTree
from harness.environments.processes import local_trees
from harness.environments.protocol import Environment

# A packaged server appends to the same log in every run. Deeper files may be data, as Kafka's are.
SYSTEM_LOG = re.compile(r"/var/log/([^/]+/)?[^/]+\.log")


async def find_earlier_file(env: Environment, run_folder: Path) -> str | None:
    """Return a non-empty file that is older than the run, and in which a server may keep data.

    That is a file in its `data_dirs` or, on this machine, one that it has open for writing. Raises
    `EnvironmentFailed`.
    """
    if not isinstance(env, OwnsDataFiles):
        return None
    trees, own = local_trees(env), Path(os.path.realpath(run_folder))  # noqa: ASYNC240
    for process, spec in env.first_specs.items():
        written = _open_for_writing(trees[process]) if process in trees else ()
        outside = (path for path in written if own not in Path(path).parents)
        paths = [*spec.data_dirs, *(path for path in outside if not SYSTEM_LOG.fullmatch(path))]
        if not paths:
            continue
        data = env.data_dir(process)
        created_by_run = shlex.quote(str(own)) if trees else ".."
        listed = await env.shell_of(process).run(
            f"export LC_ALL=C\ncd {shlex.quote(data)} || exit 0\n"
            f"stat --printf '%.9W\\0' {created_by_run} || exit 0\n"
            f"find -H {' '.join(map(quote_path, paths))} -type f -size +0c "
            "-exec stat --printf '%.9W %n\\0' {} + 2>/dev/null || true\n"
        )
        began, *files = listed.split("\0")
        ignored = IgnoredFiles(data, env.ignored_files(process))
        for created, _, name in (row.partition(" ") for row in filter(None, files)):
            if float(created) < float(began) and name not in ignored:
                return name
    return None


def _open_for_writing(tree: ProcessTree) -> Iterator[str]:
    for pid in tree.members():
        for link in Path(f"/proc/{pid}/fd").glob("*"):
            with contextlib.suppress(OSError):  # the descriptor was closed meanwhile
                # The link's permissions show how the file was opened.
                if link.lstat().st_mode & stat.S_IWUSR and link.is_file():
                    yield os.readlink(link)
