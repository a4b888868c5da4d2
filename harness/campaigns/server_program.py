"""Finds the files of a server's own program in the command that starts it.

The first word of a command is often an interpreter or a wrapper. Such a launcher differs between
machines and stays the same when the server is fixed, so it is not part of the program. Neither are
data files and logs, which change without a fix.
"""

import glob
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

SHELL: Final = re.compile(r"(ba|da|z|k|a)?sh")
PYTHON: Final = re.compile(r"(python|pypy)[\d.]*t?")
OTHER_LAUNCHER: Final = re.compile(
    r"env|exec|nice|nohup|setsid|stdbuf|taskset|timeout|uv|poetry|npx|"
    r"java|node|deno|bun|ruby|perl|php|lua|luajit|dotnet|escript|elixir"
)
CODE_SUFFIXES: Final = frozenset(
    ".py .pyz .js .mjs .cjs .ts .jar .class .rb .pl .php .lua .exs .sh .so .dll".split()  # noqa: SIM905
)
CLASS_PATH_FLAGS: Final = ("-cp", "-classpath", "--class-path")
ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
LOOKUP_TIMEOUT_S: Final = 10.0
# For a top-level name, `find_spec` imports nothing, so no code of the server runs.
LOCATE_MODULE: Final = (
    "import importlib.util, sys; found = importlib.util.find_spec(sys.argv[1]); "
    "print(*(found.submodule_search_locations or [found.origin]), sep='\\n')"
)


def program_files(argv: Sequence[str], variables: Mapping[str, str]) -> list[Path]:
    """Return the executables, scripts, archives and Python modules that a command names.

    Args:
        variables: The environment variables that the command gets in addition to the harness's.
    """
    return list(dict.fromkeys(_CommandReader(variables).files(argv)))


def python_files(locations: Iterable[str]) -> list[Path]:
    """Return the files of a module or package, except tests, such as the regression test."""
    paths = [Path(each) for each in locations]
    files = (file for path in paths for file in (path.rglob("*.py") if path.is_dir() else [path]))
    return sorted(file for file in files if not file.name.startswith("test_"))


class _CommandReader:
    """Reads a command, and follows the variables and the directory that its wrappers set."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        self._variables = {**os.environ, **variables}
        self._folder = Path()

    def files(self, argv: Sequence[str], *, is_server: bool = True) -> Iterator[Path]:
        """Yield a command's files. Only the server is sought on the PATH, unlike `mkdir`."""
        launcher, seeks_program = "", is_server
        for previous, word in zip(["", *argv], argv, strict=False):
            name, found = os.path.basename(launcher), []
            if SHELL.fullmatch(name) and re.fullmatch(r"-[a-z]*c", previous):
                found = list(self._script_files(word))
            elif PYTHON.fullmatch(name) and re.fullmatch(r"-[A-Za-z]*m", previous):
                found = self._module_files(launcher, word)
            elif previous in CLASS_PATH_FLAGS:
                found = list(self._class_files(word))
            elif previous == "cd":
                self._folder /= word
            elif name in ("", "env") and (assignment := ASSIGNMENT.fullmatch(word)):
                self._variables[assignment[1]] = assignment[2]
            elif _is_launcher(word):
                launcher = word
            else:
                found = self._named_files(word, on_path=seeks_program)
            if found:  # the remaining words are the program's arguments
                launcher, seeks_program = "", False
            yield from found

    def _script_files(self, script: str) -> Iterator[Path]:
        """Yield the files of the commands in `sh -c SCRIPT`, of which the last is the server."""
        lexer = shlex.shlex(script.strip().replace("\n", ";"), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        commands: list[list[str]] = [[]]
        is_output = False  # a redirection or a pipe has begun
        with suppress(ValueError):  # an unclosed quotation
            for word in lexer:
                if word in (";", "&&", "||", "&"):
                    commands.append([])
                    is_output = False
                elif not (is_output := is_output or word.startswith(("<", ">", "|", "&"))):
                    commands[-1].append(word)
        commands = [each for each in commands if each]
        for each in commands:
            yield from self.files(each, is_server=each is commands[-1])

    def _module_files(self, python: str, module: str) -> list[Path]:
        """Return the whole top-level package, as the server's own interpreter finds it."""
        with suppress(OSError, subprocess.SubprocessError):
            located = subprocess.run(
                [python, "-c", LOCATE_MODULE, module.partition(".")[0]],
                cwd=self._folder,
                env=self._variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=True,
                timeout=LOOKUP_TIMEOUT_S,
            )
            return python_files(located.stdout.splitlines())
        return []

    def _class_files(self, class_path: str) -> Iterator[Path]:
        for entry in class_path.split(os.pathsep):
            for name in sorted(glob.glob(entry, root_dir=self._folder)):
                path = self._folder / name
                yield from filter(_is_code, sorted(path.rglob("*.class")) or [path])

    def _named_files(self, word: str, *, on_path: bool) -> list[Path]:
        """Return the code that a word names, also as in `--plugin=a.so` or `-javaagent:a.jar`."""
        parts = re.split("[=:,]", word) if word.startswith("-") else [word]
        found = [path for part in parts if _is_code(path := self._folder / part)]
        if on_path and not found and (name := shutil.which(word, path=self._variables.get("PATH"))):
            return [Path(name)]
        return found


def _is_launcher(word: str) -> bool:
    name = os.path.basename(word)
    return any(each.fullmatch(name) for each in (SHELL, PYTHON, OTHER_LAUNCHER))


def _is_code(path: Path) -> bool:
    if not os.path.isfile(path):
        return False
    if path.suffix in CODE_SUFFIXES or os.access(path, os.X_OK):
        return True
    with suppress(OSError), path.open("rb") as file:
        return file.read(2) == b"#!"
    return False
