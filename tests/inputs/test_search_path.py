"""User files never shadow harness modules, and errors in user code report their location."""

import ast
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.cli import run_command
from harness.errors import UsageError
from harness.inputs.search_path import (
    make_user_modules_importable,
    name_conflict_advice,
    python_command,
    with_users_path,
)
from harness.inputs.user_errors import describe_exception, locate_user_error
from harness.registry import load
from tests.conftest import ROOT

MODULES = {
    "spec.py": "class Mine:\n    def spec(self):\n        return {}['port']\n",
    "data.py": "import json\n\n\ndef read():\n    return json.loads('{')\n",
    "broken.py": "x = 1\ndef f(:\n",
    "client.py": "from redis import Mine\n",
    "model.py": "class Model:\n    def init(self): ...\n",
    "redis.py": "class Mine: ...\n",
}


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Change to a temporary directory that contains the user modules in `MODULES`."""
    for name, text in MODULES.items():
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    before = {*sys.modules}
    yield tmp_path
    for name in {*sys.modules} - before:
        if str(getattr(sys.modules[name], "__file__", "")).startswith(str(tmp_path)):
            del sys.modules[name]


def catch_user_exception(*call: str) -> Exception:
    """Call a function or method of a user module, and return the exception that it raises.

    Args:
        *call: The module name, followed by the attribute names that lead to the function.
    """
    module, *names = call
    make_user_modules_importable()
    found = __import__(module)
    for name in names:
        found = getattr(found, name)
    with pytest.raises((KeyError, ValueError)) as caught:
        found(*([None] if len(names) > 1 else []))
    return caught.value


def test_an_error_in_the_users_code_names_file_line_and_function(folder: Path) -> None:
    assert (
        locate_user_error(catch_user_exception("spec", "Mine", "spec"))
        == "spec.py:3, in spec: KeyError: 'port'"
    )
    # The error is raised in the standard library, which the user's code called.
    error = catch_user_exception("data", "read")
    assert (locate_user_error(error) or "").startswith(
        "data.py:5, in read: JSONDecodeError: Expecting"
    )
    group = ExceptionGroup("several", [ValueError(), error])
    assert locate_user_error(group) == locate_user_error(error)


TARGET = """
import harness
from targets.replicated.operator import OperatorFailover


class Mine(OperatorFailover):
    name = version = "mine"

    def spec(self, node):
        return harness.ProcessSpec(name=node, node=node, argv=["sleep", "9"])

    def describe(self):
        return harness.TargetInfo(target=self.name, version=self.version)
"""


@pytest.mark.system
@pytest.mark.parametrize(
    ("right", "wrong", "why"),
    [
        (
            '"9"',
            "9",
            "mine.py:10, in spec: TypeError: the arguments and environment variables of a",
        ),
        ("self, node", "self", "mine.py, Mine: TypeError: Mine.spec() takes 1 positional"),
        ("return harness.P", "harness.P", "mine.py, Mine: AttributeError: 'NoneType' object has"),
    ],
)
def test_missing_member_or_bad_return_value_is_a_user_error(
    folder: Path, right: str, wrong: str, why: str, capfd: pytest.CaptureFixture[str]
) -> None:
    """The error is raised in harness code, but the mistake is in the user's class."""
    (folder / "mine.py").write_text(TARGET.replace(right, wrong))
    assert run_command(["run", "--target", "mine:Mine", "--time-limit", "1s"]) == 254
    error = capfd.readouterr().err
    assert error.startswith(f"harness: {why}")
    assert len(error.splitlines()) == 1


def test_harness_error_is_not_blamed_on_user_code(folder: Path) -> None:
    with pytest.raises(UsageError) as caught:
        load("harness.models", "nowhere:Thing")
    cause = caught.value.__cause__
    assert cause is not None
    # Drop this test's frame from the traceback, because it would count as user code.
    assert cause.__traceback__ is not None
    assert locate_user_error(cause.with_traceback(cause.__traceback__.tb_next)) is None
    assert describe_exception(cause) == "ModuleNotFoundError: No module named 'nowhere'"


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("broken:Model", "broken.py:2: SyntaxError: invalid syntax"),
        ("client:Model", "client.py:1, in <module>: ImportError: cannot import name 'Mine'"),
        ("redis:Mine", "AttributeError: module 'redis' has no attribute 'Mine'; rename "),
        ("model:Model", "is not a model: it has no step"),
    ],
)
def test_error_in_a_user_module_is_reported_in_one_sentence(
    folder: Path, name: str, why: str
) -> None:
    with pytest.raises(UsageError) as caught:
        load("harness.models", name)
    assert why in str(caught.value)
    renamed = f"rename {folder}/redis.py: " in str(caught.value)
    assert renamed == ("redis" in why or "import name" in why)


def test_renaming_is_suggested_only_for_name_collisions(folder: Path) -> None:
    assert name_conflict_advice("redis.client") is not None
    assert name_conflict_advice("spec") is None
    assert name_conflict_advice("msgspec") is None


def test_child_process_searches_user_files_last(tmp_path: Path) -> None:
    for name in ("harness", "targets", "click", "msgspec"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('the wrong one')\n")
    (tmp_path / "mine.py").write_text("print('found')\n")
    env = {**os.environ, "PYTHONPATH": str(tmp_path)}
    for module, printed in (("mine", "found"), ("harness.environments.guard", "")):
        done = subprocess.run(
            python_command(module, str(tmp_path / "journal")),
            cwd=tmp_path,
            env=env,
            text=True,
            capture_output=True,
            check=False,
            stdin=subprocess.DEVNULL,
        )
        assert (done.returncode, done.stdout.strip()) == (0, printed), done.stderr


def test_child_process_inherits_folders_added_to_sys_path(folder: Path) -> None:
    sys.path.insert(0, str(folder / "tests"))
    passed = with_users_path()["PYTHONPATH"].split(os.pathsep)
    assert str(folder / "tests") in passed
    assert not any("site-packages" in each for each in passed)


def test_python_subprocesses_are_started_only_through_python_command() -> None:
    """A plain `python -m` would let files in the working directory shadow harness modules."""
    for path in [*ROOT.glob("harness/**/*.py"), *ROOT.glob("targets/**/*.py")]:
        text = path.read_text()
        if '"-m"' not in text and "'-m'" not in text:
            continue
        found = [
            node.lineno
            for node in ast.walk(ast.parse(text))
            if isinstance(node, ast.Constant) and node.value == "-m"
        ]
        # The proxy only reads the command lines of other processes.
        allowed = {"harness/inputs/search_path.py", "harness/plugins/applications/proxy/sides.py"}
        assert not found or str(path.relative_to(ROOT)) in allowed, f"{path}:{found}"


WORKLOAD = '''
from harness.workloads.register import Register


class Mine(Register):
    """A workload with a mistake."""

    async def apply(self, connection, op):
        return {}["port"]
'''


@pytest.mark.soak
@pytest.mark.system
@pytest.mark.parametrize(
    ("does", "why"),
    [
        ('return {}["port"]', "work.py:9, in apply: KeyError: 'port'"),
        (
            "pass",
            "TypeError: the workload's apply() returned None, but must return the "
            "completed operation",
        ),
    ],
)
def test_run_reports_the_location_of_a_workload_error(
    does: str, why: str, folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (folder / "work.py").write_text(WORKLOAD.replace('return {}["port"]', does))
    command_line = (
        "run --target redis-model --env simulated --time-limit 1 --seed 1 --workload work:Mine"
    )
    assert run_command([*command_line.split(), "--rate", "50"]) == 2
    assert f"ended with: unclassified: the client crashed: {why}\n" in capsys.readouterr().out
