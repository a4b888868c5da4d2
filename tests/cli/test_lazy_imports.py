"""On Python 3.15, the commands that simulate nothing import lazily, and print the same."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.cli.commands import COMMANDS
from harness.inputs.lazy_imports import may_import_lazily
from tests.outputs.store import ARCHIVE
from tests.support.exploration import soak
from tests.support.runs.archives import archived_run_names, unpack_archive

RUN_COMMAND = """
import atexit, sys, harness.__main__, harness.inputs.lazy_imports as lazy
atexit.register(lambda: print(sys.get_lazy_imports(), *sys.modules))
"""
STAY_EAGER = "lazy.import_lazily = lambda: None\n"
# Prints what each global name of each module refers to, which resolves all lazy imports.
DESCRIBE_MODULES = """
import importlib, pathlib, harness
lazy.import_lazily()
root = pathlib.Path(harness.__file__).parents[1]
for path in sorted([*root.glob("harness/**/*.py"), *root.glob("targets/**/*.py")], reverse=True):
    name = ".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as e:  # an optional library
        print(name, e.name)
        continue
    for key in sorted(key for key in vars(module) if not key.startswith("__")):
        value = getattr(module, key)
        if isinstance(value, type):
            print(name, key, getattr(value, "__match_args__", ""))
        elif not getattr(value, "__name__", "").startswith(f"{name}."):  # not a submodule
            print(name, key, type(value), len(value) if isinstance(value, dict | tuple) else "")
"""
USERS_MODEL = """
import registers_itself
from harness.models.register import Register

import sys
assert "registers_itself" in sys.modules


class Mine(Register):
    pass
"""


class Output(NamedTuple):
    code: int
    text: str
    is_lazy: bool
    modules: set[str]


@pytest.fixture(scope="module")
def python() -> str:
    """An interpreter with lazy imports, in which the project is installed."""
    if sys.version_info >= (3, 15):
        return sys.executable
    for path in filter(None, os.environ.get("HARNESS_PYTHONS", "").split(os.pathsep)):
        if not subprocess.call([path, "-c", "import sys; sys.exit(sys.version_info < (3, 15))"]):
            return path
    pytest.skip("no Python 3.15 in HARNESS_PYTHONS: see tests/README.md")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Stored runs, a history with a stale read, and a user's model."""
    folder = unpack_archive(ARCHIVE, tmp_path_factory.mktemp("lazy"))
    events = (
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, value in (("write", 1), ("write", 2), ("read", 1))
        for kind in ("invoke", "ok")
    )
    (folder / "stale.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in events))
    (folder / "mine.py").write_text(USERS_MODEL)
    (folder / "registers_itself.py").touch()
    return folder


def lazy_and_eager(python: str, folder: Path, code: str, command: str = "") -> list[Output]:
    def output(prelude: str) -> Output:
        argv = [python, "-P", "-c", RUN_COMMAND + prelude + code, *command.split()]
        done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)
        text, _, last = done.stdout.rstrip().rpartition("\n")
        mode, *modules = last.split()
        assert "Traceback" not in done.stderr  # its progress lines depend on the machine's speed
        return Output(done.returncode, text, mode == "all", set(modules))

    return [output(""), output(STAY_EAGER)]


def test_only_commands_that_simulate_nothing_are_lazy() -> None:
    for name in COMMANDS:
        assert may_import_lazily([name, "--help"])
    for name in ("run", "hunt", "matrix", "shrink", "replay", "selftest", "demo", "up"):
        for rest in ([], ["check"], ["--name", "--help"], ["--", "-h"]):
            assert not may_import_lazily([name, *rest])
    assert may_import_lazily([])
    assert may_import_lazily(["check", "--model", "register", "history.edn"])
    for limit in (["--memory", "1"], ["--time-limit=1ms"], ["--seconds", "1"]):
        assert not may_import_lazily(["check", *limit, "history.edn"])


@pytest.mark.system
@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("run --help", 0),
        ("list", 0),
        ("check sentinel-stale-primary", 1),
        ("check --model mine:Mine --explain stale.jsonl", 1),
        ("report valid", 0),
        ("compare valid restart", None),
        ("export valid", 0),
        *(soak(f"report {name}", 0) for name in archived_run_names(ARCHIVE) if name != "valid"),
        *(soak(f"check {name}", None) for name in archived_run_names(ARCHIVE)),
        *(soak(f"help {name}", 0) for name in COMMANDS),
    ],
)
def test_lazy_imports_change_no_output(
    python: str, folder: Path, command: str, code: int | None
) -> None:
    lazy, eager = lazy_and_eager(python, folder, "harness.__main__.main()", command)
    assert (lazy.is_lazy, eager.is_lazy) == (True, False)
    assert (lazy.code, lazy.text) == (eager.code, eager.text)
    assert lazy.code in ((0, 1, 2) if code is None else (code,)), lazy.text
    assert len(lazy.modules) < len(eager.modules)


@pytest.mark.system
def test_every_name_resolves_to_what_an_eager_import_binds(python: str, folder: Path) -> None:
    lazy, eager = lazy_and_eager(python, folder, DESCRIBE_MODULES)
    assert (lazy.code, lazy.is_lazy) == (0, True)
    assert set(lazy.text.splitlines()) ^ set(eager.text.splitlines()) == set()


@pytest.mark.system
def test_a_missing_library_hides_only_the_parts_that_need_it(python: str, folder: Path) -> None:
    code = "sys.modules['redis'] = None; harness.__main__.main()"
    lazy, eager = lazy_and_eager(python, folder, code, "list targets")
    assert (lazy.code, lazy.text) == (0, eager.text)
    assert "etcd" in lazy.text
    assert "sentinel" not in lazy.text
