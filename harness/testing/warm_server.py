"""The warm process: imports what simulated runs need, and forks for each command.

`warm_process` is its client. As a program, it serves the commands of `python_command`.
"""

from __future__ import annotations

import importlib
import os
import runpy
import sys
import tempfile
from collections.abc import Iterable
from typing import Final

from harness.environments import fork_server
from harness.environments.process_tree import prepare_child
from harness.inputs import known_secrets
from harness.inputs.entry_points import find_entry_points
from harness.inputs.search_path import is_installed, python_command
from harness.testing.warm_process import startup_variables

# Importing these modules must neither start a thread nor read a variable or the working directory.
MODULES: Final = (
    "harness.campaigns.repeat",
    "harness.cli.run",
    "harness.cli.output.results",
    "harness.environments.simulated",
    "harness.pipeline",
    "harness.testing.options",
    "targets.memorydb_py.target",
)


def serve(modules: Iterable[str]) -> list[str]:
    """Fork for each request. Returns only in a fork, with the command that it must imitate."""
    prepare_child(os.getppid(), None)()
    entry_points = _entry_points()
    requests = fork_server.warm_up(modules)
    packages = [module for name, module in sys.modules.items() if "." not in name]
    files = {getattr(each, "__file__", None) for each in packages} - {sys.argv[0]}
    # A user's module, such as a plug-in or sitecustomize.py, may change or read any variable.
    has_user_code = not all(is_installed(file) for file in files if file)

    request = fork_server.serve(requests)

    argv: list[str] = request["argv"]
    env = request["env"]
    importlib.invalidate_caches()
    if (
        has_user_code
        or startup_variables(env) != startup_variables(os.environ)
        or _entry_points() != entry_points
    ):
        os.execve(argv[0], argv, env)
    os.environ.clear()
    os.environ.update(env)
    tempfile.tempdir = None
    known_secrets.forget()
    return argv


def _entry_points() -> list[tuple[str, str, str]]:
    return [(each.group, each.name, each.value) for each in find_entry_points()]


if __name__ == "__main__":
    sys.argv = serve(MODULES)[len(python_command("")) - 1 :]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
