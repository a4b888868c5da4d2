"""Keeps the user's files from shadowing the harness and its dependencies.

Python searches the current folder and PYTHONPATH first, so a user's `targets/`, `redis.py` or
`harness.py` would shadow our packages. `move_user_paths_last` reorders the path of this process,
and `python_command` does the same for child processes.

`-P` alone leaves PYTHONPATH in front, and `-I` also drops folders where the harness may be
installed. Starting a script by its path does not work in containers or on other hosts.
"""

import importlib
import importlib.util
import os
import site
import sys
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final

# Python code that moves the user's folders to the end of `sys.path`. It is a string because it runs
# before the harness can be imported, and a single line because it is passed to remote shells. The
# folder that contains the harness keeps its position, so dependencies installed there do too.
_MOVE_USER_PATHS_CODE: Final = (
    "import os, sys; "
    "users = [os.path.abspath(d) for d in (':' + os.getenv('PYTHONPATH', '')).split(':')]; "
    "sys.path.sort(key=lambda d: "
    "os.path.abspath(d) in users and not os.path.exists(d + '/harness/inputs/search_path.py'))"
)
_RUN_MODULE_CODE: Final = (
    "; import runpy; del sys.argv[0]; runpy.run_module(sys.argv[0], None, '__main__', True)"
)
HARNESS_PACKAGES: Final = ("harness", "targets")
_ROOT: Final = Path(__file__).resolve().parents[2]


def move_user_paths_last() -> None:
    """Move the current folder and the folders in PYTHONPATH to the end of `sys.path`."""
    exec(_MOVE_USER_PATHS_CODE, {})


def python_command(module: str, *arguments: str, python: str = sys.executable) -> list[str]:
    """Return the command that runs a harness module, like `python -m`. `python` is the
    interpreter's path, possibly on a remote host.
    """
    return [python, "-P", "-c", _MOVE_USER_PATHS_CODE + _RUN_MODULE_CODE, module, *arguments]


def with_users_path() -> dict[str, str]:
    """Return environment variables that let a child process import the same user modules as this
    process, including the test folders that pytest adds to the path.
    """
    users = [os.path.abspath(each) for each in sys.path if not is_installed(each)]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(users)}


def make_user_modules_importable() -> None:
    """Make modules in the current folder importable, at the lowest priority. A user's `targets`
    folder extends the built-in package.
    """
    import pkgutil

    if "" not in sys.path and os.getcwd() not in sys.path:
        sys.path.append(os.getcwd())
    for name in HARNESS_PACKAGES:
        package = importlib.import_module(name)
        package.__path__ = pkgutil.extend_path(package.__path__, name)


def is_installed(file: str) -> bool:
    """Return whether a file belongs to the harness, to Python or to an installed package."""
    import sysconfig

    paths = sysconfig.get_paths()
    folders = [paths[kind] for kind in ("stdlib", "platstdlib", "purelib", "platlib")]
    folders += [site.getusersitepackages(), *(str(_ROOT / name) for name in HARNESS_PACKAGES)]
    parts = Path(file).parts
    return (
        file.startswith("<")
        or "site-packages" in parts
        or "dist-packages" in parts
        or any(Path(file).is_relative_to(folder) for folder in folders)
    )


def name_conflict_advice(module: str) -> str | None:
    """Return advice to rename a user's file that has the same name as an installed module.

    Only one of the two can be imported. Returns None if there is no such conflict.
    """
    top = module.partition(".")[0]
    found = []
    for folder in dict.fromkeys([*sys.path, os.getcwd(), str(_ROOT)]):
        spec = PathFinder.find_spec(top, [folder])
        if spec is not None:
            found.append(spec.origin or next(iter(spec.submodule_search_locations or [""])))
    users = [file for file in found if not is_installed(file)]
    installed = [file for file in found if is_installed(file)]
    if not users or not installed:
        return None
    user_path, our_path = (file[0].removesuffix("/__init__.py") for file in (users, installed))
    return f"rename {user_path}: it has the same name as the installed module {our_path}"
