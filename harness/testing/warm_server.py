"""The warm process: imports what simulated runs need, and forks for each command.

`warm_process` is its client. As a program, it serves the commands of `python_command`.
"""

import atexit
import contextlib
import importlib
import os
import runpy
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator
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
    "harness.cli.output.results",
    "harness.cli.run",
    "harness.environments.simulated",
    "harness.environments.simulated_servers",
    "harness.nemesis.process",
    "harness.pipeline",
    "harness.redis.bindings.register",
    "harness.redis.bindings.set",
    "harness.redis.client.worker",
    "harness.testing.options",
    "harness.workloads.set",
    "importlib.metadata._adapters",
    "targets.memorydb_py.target",
    "targets.replicated.redis_model.target",
    "targets.replicated.vanilla",
)

_installed_folders: set[str] = set()  # saves each fork the check of the warm process's modules


def serve(modules: Iterable[str]) -> list[str]:
    """Fork for each request. Returns only in a fork, with the command that it must imitate."""
    prepare_child(os.getppid(), None)()
    entry_points = _entry_points()
    requests = fork_server.warm_up(modules)
    # A user's module, such as a plug-in or sitecustomize.py, may change or read any variable.
    has_user_code = _has_user_code()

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


@contextlib.contextmanager
def exiting_quickly() -> Iterator[None]:
    """Let `sys.exit` skip the destruction of the modules, which copies most of a fork's memory.

    A user's module gets a normal exit, because it may have left a file open.
    """
    try:
        yield
    except SystemExit as e:
        is_alone = all(t.daemon or t is threading.main_thread() for t in threading.enumerate())
        if isinstance(e.code, int) and is_alone and not _has_user_code():
            atexit._run_exitfuncs()
            with contextlib.suppress(OSError, ValueError):  # the normal exit reports the error
                sys.stdout.flush()
                sys.stderr.flush()
                os._exit(e.code)
        raise


def _has_user_code() -> bool:
    """Return whether a module other than the main program is not part of an installed package."""
    modules = [each for name, each in sys.modules.copy().items() if not name.endswith("main__")]
    files = (getattr(each, "__file__", None) for each in modules)
    new_folders = {os.path.dirname(file) for file in files if file} - _installed_folders
    _installed_folders.update(filter(is_installed, new_folders))
    return not new_folders <= _installed_folders


def _entry_points() -> list[tuple[str, str, str]]:
    return [(each.group, each.name, each.value) for each in find_entry_points()]


if __name__ == "__main__":
    sys.argv = serve(MODULES)[len(python_command("")) - 1 :]
    with exiting_quickly():
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
