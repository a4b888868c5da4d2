"""Resolves a command line into the runs that it would start, without starting them."""

import contextlib
import importlib
import io
import json
import subprocess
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


class LaunchIntercepted(BaseException):
    """Aborts a command just before it starts a run. Carries the arguments of that call."""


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
    boundary = {
        "run": "_execute_run",
        "hunt": "_run_hunt",
        "up": "start",
        "matrix": "_run_remaining_cells",
    }[name]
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
        runs = [cell.command(Path("results")) for cell in getattr(first, "cells", first)]
        return {"specs": [resolve_command_line(run)["specs"][0] for run in runs]}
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
