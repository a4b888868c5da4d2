"""Which file Python finds for a name: the harness works in any folder, whatever lies in it.

Python looks into the present folder and those of PYTHONPATH first, so that `targets/`, `redis.py`
or `harness.py` of a user's hide packages of ours, and those that we need. In programs of the
harness his folders therefore come last: `users_last` sorts the path of this process, and
`python_command` makes the one command line by which Python processes are started.

`-P` alone leaves PYTHONPATH in front; `-I` also leaves out the folders where the harness may be
installed. A file to start, given by its path, does not exist in containers and on other hosts.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import pkgutil
import site
import sys
import sysconfig
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final

# A text, as it has to work in a process that can't import the harness yet, and a line, as shells of
# other hosts get it. The folder with the harness itself keeps its place, and with it the packages
# that were installed there for it.
_USERS_LAST: Final = (
    "import os, sys; "
    "users = [os.path.abspath(d) for d in (':' + os.getenv('PYTHONPATH', '')).split(':')]; "
    "sys.path.sort(key=lambda d: "
    "os.path.abspath(d) in users and not os.path.exists(d + '/harness/inputs/search_path.py'))"
)
_RUN: Final = (
    "; import runpy; del sys.argv[0]; runpy.run_module(sys.argv[0], None, '__main__', True)"
)
OWN: Final = ("harness", "targets")
_ROOT: Final = Path(__file__).resolve().parents[2]


def users_last() -> None:
    """Put the present folder and those of PYTHONPATH at the end of this process' search path."""
    exec(_USERS_LAST, {})


def python_command(module: str, *arguments: str, python: str = sys.executable) -> list[str]:
    """Return the command that runs a module of the harness, as `python -m` does. `python`: the
    interpreter, maybe one of another machine."""
    return [python, "-P", "-c", _USERS_LAST + _RUN, module, *arguments]


def with_users_path() -> dict[str, str]:
    """Return environment variables by which a child finds the user's modules that this process
    finds, as pytest adds the folders of tests to the path."""
    users = [os.path.abspath(each) for each in sys.path if not is_installed(each)]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(users)}


def admit_users_modules() -> None:
    """Let modules in the present folder be imported, where no other has the name. Those in a
    folder `targets` are found beside ours."""
    if "" not in sys.path and os.getcwd() not in sys.path:
        sys.path.append(os.getcwd())
    for name in OWN:
        package = importlib.import_module(name)
        package.__path__ = pkgutil.extend_path(package.__path__, name)


def is_installed(file: str) -> bool:
    """Return whether a file belongs to the harness, to Python or to an installed package."""
    paths = sysconfig.get_paths()
    folders = [paths[kind] for kind in ("stdlib", "platstdlib", "purelib", "platlib")]
    folders += [site.getusersitepackages(), *(str(_ROOT / name) for name in OWN)]
    parts = Path(file).parts
    return (
        file.startswith("<")
        or "site-packages" in parts
        or "dist-packages" in parts
        or any(Path(file).is_relative_to(folder) for folder in folders)
    )


def namesake(module: str) -> str | None:
    """Return advice if a file of the user's has the name of an installed module, so that only one
    of them can be imported."""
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
    his, ours = (file[0].removesuffix("/__init__.py") for file in (users, installed))
    return f"rename {his}: it has the same name as the installed module {ours}"
