"""Snapshot the command lines in a release's documents, and how that release resolved them.

    cd TREE && its/bin/python path/to/command_lines.py RELEASE

TREE is a checkout of the release, and its Python has that release installed. The result is written
to `command-lines-RELEASE.json` in this folder. `resolve_command_line` works with every release and
with the current code, and never runs a command.
"""

from __future__ import annotations

import contextlib
import importlib
import io
import json
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn
from unittest import mock

import click
import msgspec

from harness.cli import cli

# Files that the documents ask the reader to write, and that are read before a run starts.
FILES = {
    "known.toml": '[[known]]\nclaim = "set"\n',
    "matrix.toml": '[[matrix]]\ntargets = ["redis", "valkey"]\nnemeses = ["kill"]\nseeds = 2\n',
    "test.toml": 'target = "memorydb"\n',
    "rows.json": '{"x": 10}',
}
FOLDERS = ("results/matrix/BEFORE", "results/matrix/AFTER", "A", "B", "RUN")
CALL = re.compile(r"(?:^|[ /(])harness ([a-z]+\b(?:[^)'\"`|;>&#]|'[^']*'|\"[^\"]*\")*)")


class LaunchIntercepted(BaseException):
    """Aborts a command just before it starts a run. Carries the arguments of that call."""


def documented_commands(root: Path) -> Iterator[str]:
    """Yield the arguments of each `harness` command in shell blocks and in inline code."""
    for path in sorted(root.rglob("*.md")):
        text = path.read_text()
        blocks = re.findall(r"^ *```(\w*)\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
        prose = re.sub(r"^ *```.*?^ *```$", "", text, flags=re.MULTILINE | re.DOTALL)
        lines = [" ".join(code.split()) for code in re.findall(r"`([^`]+)`", prose)]
        for language, block in blocks:
            for line in block.replace("\\\n", " ").splitlines():
                is_code = language in ("sh", "bash", "shell", "yaml")
                if is_code or re.match(
                    r"(\$|again|replay)? *(\S*/)?harness [a-z]+ (--|\S*/)", line
                ):
                    lines.append(line.partition(" # ")[0])
        for line in lines:
            for call in [] if line.lstrip().startswith("#") else CALL.findall(line):
                # The modules that the pages ask the reader to write are in tests/extensions.
                complete = re.sub(
                    r"(--(?:target|env)) (\w+:[A-Z])", r"\1 tests.extensions.\2", call
                )
                yield shlex.join(shlex.split(complete))


def resolve_command_line(arguments: list[str]) -> dict[str, Any]:
    """Return what a command line would do, without running it.

    The result has the specifications of the runs under "specs", and the values of the other options
    by flag. The working directory must have been prepared with `write_files`.
    """
    name, *options = arguments
    group = cli.make_context("harness", [name])
    command = cli.get_command(group, name)
    if command is None:
        raise click.UsageError(f"no such command: {name}")
    with command.make_context(name, options, parent=group) as context:
        values = {
            flag.lstrip("-").replace("_", "-"): context.params[each.name]
            for each in command.params
            for flag in each.opts
            if each.name in context.params and len(flag) > 2
        }
        if name == "selftest" and values["budget"] is None:
            values["budget"] = values["for"]  # the released flag has no default of its own
        if name in ("run", "hunt", "up", "matrix") and values.get("resume") is None:
            non_spec_flags = (
                "test-count",
                "repeat",
                "junit",
                "baseline",
                "results",
                "jobs",
                "at-once",
                "scheduler",
                "name",
                "reuse",
                "json",
                "allow-unknown",
                "trace",
            )
            values = {
                flag: values[flag] for flag in non_spec_flags if flag in values
            } | _intercept_launch(context)
    found: dict[str, Any] = json.loads(json.dumps(values, default=str))
    return found


def _intercept_launch(context: click.Context) -> dict[str, Any]:
    """Run a command until it would start its runs, and return their specifications."""

    def stop(*arguments: Any, **_: Any) -> NoReturn:
        raise LaunchIntercepted(arguments)

    def refuse(*_: object, **__: object) -> NoReturn:
        raise AssertionError("resolving a command must not start or contact anything")

    def only_versions(argv: list[str], *, popen: Any = subprocess.Popen, **options: Any) -> Any:
        """A matrix reads the servers' versions to validate its variants."""
        return popen(argv, **options) if argv[-1] == "--version" else refuse()

    name = context.info_name
    module = importlib.import_module(context.command.callback.__module__)
    # This module also runs against earlier releases, which name the function that starts a run
    # differently.
    candidates = {
        "run": ("_execute_run", "_run_one", "run_one"),
        "hunt": ("_run_hunt", "_hunt"),
        "up": ("start",),
        "matrix": ("_run_remaining_cells", "_run_all"),
    }[name]
    boundary = next(each for each in candidates if hasattr(module, each))
    with contextlib.ExitStack() as stack:
        for outside in ("socket.getaddrinfo", "socket.socket.connect"):
            stack.enter_context(mock.patch(outside, refuse))
        stack.enter_context(mock.patch("subprocess.Popen", only_versions))
        stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
        stack.enter_context(mock.patch("secrets.randbelow", return_value=1))
        stack.enter_context(mock.patch.object(module, boundary, stop))
        if hasattr(module, "workers"):
            stack.enter_context(mock.patch.object(module, "workers"))
        try:
            context.command.invoke(context)
        except LaunchIntercepted as reached:
            first, second, *_ = reached.args[0]
        else:
            raise AssertionError(f"harness {name} started nothing")
    if name == "matrix":
        runs = [cell.argv(Path("results")) for cell in getattr(first, "cells", first)]
        return {
            "specs": [resolve_command_line(argv[argv.index("run") :])["specs"][0] for argv in runs]
        }
    if name == "hunt":
        hunt_options = msgspec.to_builtins(first.asked)
        return {"specs": [hunt_options.pop("spec")], **hunt_options}
    return {"specs": [msgspec.to_builtins(second if name == "up" else first)]}


def write_files(folder: Path) -> None:
    """Create the files and folders that documented command lines refer to."""
    for name, text in FILES.items():
        (folder / name).write_text(text)
    for name in FOLDERS:
        (folder / name).mkdir(parents=True)


def main(release: str) -> None:
    root = Path.cwd()
    rows = {}
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        write_files(Path(folder))
        (default,) = resolve_command_line(["run"])["specs"]
        for line in sorted(set(documented_commands(root))):
            try:
                rows[line] = found = resolve_command_line(shlex.split(line))
            except Exception as e:  # a fragment, or a line with placeholders
                print(f"the release itself rejects: harness {line}: {e!r}")
                continue
            for spec in found.get("specs", ()):
                for field in [field for field in spec if spec[field] == default[field]]:
                    del spec[field]
    lines = ",\n".join(f"{json.dumps(line)}: {json.dumps(found)}" for line, found in rows.items())
    text = f'{{"default spec": {json.dumps(default)},\n"lines": {{\n{lines}\n}}}}\n'
    Path(__file__).with_name(f"command-lines-{release}.json").write_text(text)
    print(f"{len(rows)} command lines")


if __name__ == "__main__":
    main(*sys.argv[1:])
