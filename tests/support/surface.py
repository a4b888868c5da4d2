"""Lists the public surface: everything that users' programs, scripts and stored files rely on.

    python -m tests.support.surface                  # add new items to surface.txt
    python -m tests.support.surface --release NAME   # write released/NAME.txt, once

`tests/repository/released/` has the surface of each release, and no command changes these files.
`tests/repository/surface.txt` has the items added since, and the accepted removals with their
reasons. The first command never removes a line, and never adds a line that breaks a listed item.

A Python name is public if `harness` exports it, the documents or `tests/extensions` import it, or
it is the type of a pytest fixture. For exported, documented and fixture classes, all public members
are included. Moving an internal name does not make it public; surface.txt keeps the aliases that
already exist. `tests.support.compatibility` explains the format of a line.

The surface is read from the imported code. griffe is not used because it compares sources
statically: it reports the old names that `harness.compat` provides as removed, and misses a new
required field of a struct.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import functools
import importlib
import inspect
import io
import json
import re
import sys
import tempfile
import tomllib
import warnings
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

import click
import msgspec

from harness.compat.old_names import ENTRY_POINTS
from harness.registry import load, names
from tests.support.compatibility import (
    REQUIRED,
    find_incompatibilities,
    newly_required,
    parse_surface_line,
)

ROOT = Path(__file__).resolve().parents[2]
SURFACE_FILE = ROOT / "tests" / "repository" / "surface.txt"
RELEASED = SURFACE_FILE.with_name("released")
REMOVALS_SECTION = "gone"
# Matches reads of environment variables. HARNESS_* names also match in constants and in assignments
# that are passed to commands.
ENVIRONMENT_VARIABLE = re.compile(r'(?:environ\.get\(|envvar=)"([A-Z_]+)"|"(HARNESS_[A-Z_]+)["=]')
PRODUCT_PACKAGES = ("harness", "targets")
PLUGIN = "consistency_harness.pytest_plugin"
SERVER_MODULES = ("targets.memorydb_py", "targets.redis_model", "targets.replicated.redis_model")
TYPED_JSON = {
    "hunt.json": "harness.campaigns.hunt.campaign.HuntState",
    "runs.jsonl": "harness.campaigns.hunt.campaign.RunEntry",
    "matrix.json": "harness.campaigns.matrix.MatrixState",
    "failed.json": "harness.results.listing.Entry",
    "selftest.jsonl": "harness.campaigns.selftest.SearchResult",
    "bench.json": "harness.redis.bench.measure.Results",
    "up --json": "harness.testing.controller.Status",
    "fault --json": "harness.testing.controller.ActiveFault",
    "heal --json": "harness.testing.controller.HealedFault",
}
# A struct can declare a field and still omit it from the output of some runs, so the real output
# of each of these kinds of run is listed. The values are options of `harness run`.
SIMULATED = "--env simulated --target redis-model"
KINDS_OF_RUN = {
    "a leaderless database": "--target paxos:Paxos",
    "a single node": f"{SIMULATED} --nodes 1",
    "several shards": "--env simulated --target memorydb --option shards=2 --nodes 4",
    "an invalid run": f"{SIMULATED} --workload set --bug commands-lost-by-replicas",
    "an unknown run": f"{SIMULATED} --require-ok 10000",
}
IMPOSSIBLE_READ = """
{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 2}
"""
Lines = dict[str, list[str]]  # the lines of a surface listing, by section name


class _AnyDefault:
    """A placeholder that prints as `...`, so that signatures omit the actual default values."""

    def __repr__(self) -> str:
        return "..."


# --- names


def imported_names(texts: Iterable[str]) -> list[str]:
    """Return the harness's names that Python snippets import or access through modules."""
    found: dict[str, None] = {}
    bound: dict[str, str] = {}
    for text in texts:
        for node in ast.walk(tree := ast.parse(text)):
            if isinstance(node, ast.Import):
                bound |= {
                    a.asname or a.name: a.name for a in node.names if a.name in PRODUCT_PACKAGES
                }
            if (
                isinstance(node, ast.ImportFrom)
                and (node.module or "").split(".")[0] in PRODUCT_PACKAGES
            ):
                bound |= {a.asname or a.name: f"{node.module}.{a.name}" for a in node.names}
        found |= dict.fromkeys(each for each in bound.values() if each not in PRODUCT_PACKAGES)
        for node in ast.walk(tree):
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
                dotted_name = bound.get(node.value.id)
                if dotted_name not in (None, *PRODUCT_PACKAGES) and inspect.ismodule(
                    resolve_dotted_name(dotted_name)
                ):
                    found.setdefault(f"{dotted_name}.{node.attr}")
            if isinstance(node, ast.ClassDef):
                found |= dict.fromkeys(_used_base_members(node, bound))
    return sorted(found)


def _used_base_members(subclass: ast.ClassDef, bound: Mapping[str, str]) -> Iterator[str]:
    """Yield the members of a harness base class that a user's subclass overrides or uses."""
    names = {
        n.name for n in ast.walk(subclass) if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    names |= {
        n.attr
        for n in ast.walk(subclass)
        if isinstance(n, ast.Attribute) and ast.unparse(n.value) == "self"
    }
    for base in (bound.get(ast.unparse(b)) for b in subclass.bases):
        if base is not None:
            yield from (
                f"{base}.{n}"
                for n in sorted(names)
                if hasattr(resolve_dotted_name(base), n) and not n.startswith("_")
            )


def documented_snippets(root: Path) -> Iterator[str]:
    """Yield the Python code blocks of the README and the documents."""
    for path in [root / "README.md", *sorted(root.glob("docs/**/*.md"))]:
        yield from re.findall(r"```python\n(.*?)```", path.read_text(), re.DOTALL)


def names_in_prose(root: Path) -> Iterator[str]:
    """Yield the dotted names that the documents mention, such as `harness.db.Hunting`."""
    for path in [root / "README.md", *sorted(root.glob("docs/**/*.md"))]:
        for name in re.findall(r"`((?:harness|targets)[\w.]*[.:][A-Z]\w*)", path.read_text()):
            with contextlib.suppress(ImportError, AttributeError):  # the match may be a file name
                resolve_dotted_name(name.replace(":", "."))
                yield name.replace(":", ".")


@functools.cache
def resolve_dotted_name(name: str) -> Any:
    """Return the object that a dotted name refers to. Raises ImportError or AttributeError."""
    parts = name.split(".")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        found: Any = importlib.import_module(parts[0])
        for i, part in enumerate(parts[1:], 2):
            try:
                found = getattr(found, part)
            except AttributeError:
                try:
                    found = importlib.import_module(".".join(parts[:i]))
                except ModuleNotFoundError:
                    raise AttributeError(f"{name} is gone") from None
    return found


def surface_line(name: str) -> str:
    """Return the API listing's line for a dotted Python name.

    Raises ImportError or AttributeError.
    """
    parent_name, _, last = name.rpartition(".")
    parent = resolve_dotted_name(parent_name) if parent_name else None
    if inspect.isclass(parent):
        if last not in _public_members(parent):
            raise AttributeError(f"{name} is gone")
        member = inspect.getattr_static(parent, last, None)
        # Loading a workload replaces some methods of its base class with redirecting descriptors.
        if type(member).__module__ == "harness.compat.direct_calls":
            member = getattr(parent, last)
        has_default = isinstance(member, bool | int | str)
        protocol = getattr(parent, "_is_protocol", False) and not has_default
        call = ""
        if inspect.isfunction(member) or isinstance(member, classmethod | staticmethod):
            call = _format_signature(getattr(parent, last), method=inspect.isfunction(member))
        return f"{name}{call}{REQUIRED if protocol else ''}"
    found = resolve_dotted_name(name)
    has_product_constructor = msgspec.Struct in getattr(found, "__mro__", ()) or (
        inspect.isfunction(getattr(found, "__init__", None))
        and found.__init__.__module__.split(".")[0] in PRODUCT_PACKAGES
    )
    list_signature = has_product_constructor and not getattr(found, "_is_protocol", False)
    return name + (_format_signature(found) if list_signature or inspect.isroutine(found) else "")


@functools.cache
def _public_members(kind: type) -> list[str]:
    """Return the public members and attributes that a class gets from the harness's classes."""
    found: dict[str, None] = {}
    for each in kind.__mro__:
        if each.__module__.split(".")[0] in PRODUCT_PACKAGES:
            found |= dict.fromkeys(
                [*vars(each), *inspect.get_annotations(each), *_instance_attributes(each)]
            )
    return [name for name in found if not name.startswith("_")]


def _instance_attributes(kind: type) -> list[str]:
    """Return the attributes that the methods of a class set on `self`."""
    definition = _class_definitions(kind.__module__).get(kind.__name__)
    return [
        node.attr
        for node in (ast.walk(definition) if definition else ())
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and ast.unparse(node.value) == "self"
    ]


@functools.cache
def _class_definitions(module: str) -> dict[str, ast.ClassDef]:
    tree = ast.parse(inspect.getsource(importlib.import_module(module)))
    return {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}


def fixture_types() -> list[str]:
    """Return the harness's classes that pytest fixtures return, which users need not import."""
    source = inspect.getsource(resolve_dotted_name(PLUGIN))
    annotations = re.findall(r"^def harness_.*?-> (.*?):$", source, re.MULTILINE | re.DOTALL)
    returned = re.findall(r"\w+", " ".join(annotations))
    return [name for name in imported_names([source]) if name.rpartition(".")[2] in returned]


def public_names(root: Path) -> Iterator[str]:
    """Yield exported and documented names, their class members, and names that extensions use."""
    import harness

    exported = [f"harness.{name}" for name in getattr(harness, "__all__", ())]
    for name in [
        *exported,
        *imported_names(documented_snippets(root)),
        *names_in_prose(root),
        *fixture_types(),
    ]:
        yield name
        if inspect.isclass(found := resolve_dotted_name(name)):
            yield from (f"{name}.{member}" for member in _public_members(found))
    yield from imported_names(
        path.read_text() for path in sorted(root.glob("tests/extensions/*.py"))
    )


def _format_signature(function: Any, *, method: bool = False) -> str:
    try:
        found = inspect.signature(function)
    except (TypeError, ValueError):  # a type alias or a C function may have no signature
        return ""
    parameters = [
        p.replace(annotation=p.empty, default=p.empty if p.default is p.empty else _AnyDefault())
        for p in found.parameters.values()
    ]
    return str(inspect.Signature(parameters[method:])).replace(" = ", "=")


# --- commands, options and file formats


def commands(group: click.Group) -> Iterator[str]:
    """Yield the CLI's commands, their arguments and options, and the values of choice options."""
    context = click.Context(group)
    yield from (flag for each in group.get_params(context) for flag in each.opts)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield name
        for each in command.params:
            required_suffix = REQUIRED if each.required else ""
            if isinstance(each, click.Argument):
                yield (
                    f"{name} {(each.name or '').upper()}"
                    f"{'...' if each.nargs == -1 else ''}{required_suffix}"
                )
                continue
            for flag in (*each.opts, *each.secondary_opts):
                yield f"{name} {flag}{required_suffix}"
            if isinstance(each.type, click.Choice):
                yield from (f"{name} {max(each.opts, key=len)}={c}" for c in each.type.choices)


def server_options(module: str) -> Iterator[str]:
    """Yield the arguments of a server that is started with `python -m`."""
    main = resolve_dotted_name(f"{module}.__main__.main")
    stop = mock.patch.object(
        argparse.ArgumentParser, "parse_args", autospec=True, side_effect=SystemExit
    )
    with stop as parse_args, contextlib.suppress(SystemExit):
        main()
    for each in parse_args.call_args.args[0]._actions:
        required_suffix = REQUIRED if each.required else ""
        for flag in each.option_strings or [each.dest.upper()]:
            yield f"{module} {flag}{required_suffix}"
            yield from (f"{module} {flag}={choice}" for choice in each.choices or ())


def entry_point_names(root: Path) -> Iterator[str]:
    """Yield `group/name` for each entry point and console script in pyproject.toml."""
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    for group, entries in (project["entry-points"] | {"scripts": project["scripts"]}).items():
        yield from (f"{group}/{name}" for name in entries)


def routes(application: Any) -> Iterator[str]:
    """Yield the methods and paths of a Starlette application."""
    for route in application.routes:
        yield from (f"{method} {route.path}" for method in getattr(route, "methods", ["GET"]))


def pytest_names(plugin: Any) -> Iterator[str]:
    """Yield the fixtures, markers and settings of a pytest plugin."""
    pytest = mock.Mock()
    plugin.pytest_addoption(pytest)
    plugin.pytest_configure(pytest)
    yield from (f"setting {call.args[0]}" for call in pytest.addini.mock_calls)
    for call in pytest.addinivalue_line.mock_calls:
        yield f"marker {call.args[1].partition('(')[0]}"
    yield from (f"fixture {name}" for name in vars(plugin) if name.startswith("harness_"))


def action_inputs(root: Path) -> list[str]:
    """Return the inputs of the GitHub action."""
    inputs = (root / "action.yml").read_text().partition("\ninputs:")[2].partition("\nruns:")[0]
    return re.findall(r"^  ([\w-]+):", inputs, re.MULTILINE)


def bug_names() -> Iterator[str]:
    """Yield `target bug` for each value that `--bug` accepts."""
    for name in names("harness.targets"):
        yield from (f"{name} {bug}" for bug in getattr(load("harness.targets", name), "bugs", ()))


def target_option_names() -> Iterator[str]:
    """Yield `target option` for each setting that `--option` accepts."""
    for name in names("harness.targets"):
        yield from (f"{name} {option}" for option in load("harness.targets", name).settings)


def struct_field_paths(name: str, kind: Any) -> Iterator[str]:
    """Yield the paths of the fields of a stored struct, including those of nested structs."""
    info = msgspec.inspect.type_info(kind) if not isinstance(kind, msgspec.inspect.Type) else kind
    if isinstance(info, msgspec.inspect.UnionType):
        for each in info.types:
            yield from struct_field_paths(name, each)
    elif isinstance(info, msgspec.inspect.DictType):
        yield from struct_field_paths(f"{name}.*", info.value_type)
    elif isinstance(info, msgspec.inspect.CollectionType):
        yield from struct_field_paths(name, info.item_type)
    elif isinstance(info, msgspec.inspect.StructType):
        for each in info.fields:
            yield f"{name}.{each.encode_name}{REQUIRED if each.required else ''}"
            yield from struct_field_paths(f"{name}.{each.encode_name}", each.type)


def stored_fields() -> Iterator[str]:
    """Yield the fields of all files of a run."""
    from harness.history import events, record
    from harness.history.operations import Op

    yield from struct_field_paths("test.json", record.RunRecord)
    yield from struct_field_paths("results.json", record.Results)
    yield from struct_field_paths("hashes.json", record.Hashes)
    yield from struct_field_paths("history.jsonl", Op)
    for kind in (events.FaultBegan, events.FaultEnded):
        yield from struct_field_paths(f"history.jsonl {kind.__name__}", kind)
    for name, event_type in events._EVENT_TYPES_BY_NAME.items():
        yield f"history.jsonl {name}"
        yield from struct_field_paths(f"history.jsonl {name}", event_type)


def json_document_fields() -> Iterator[str]:
    """Yield the fields of the JSON documents in `TYPED_JSON`."""
    for name, kind in TYPED_JSON.items():
        yield from struct_field_paths(name, resolve_dotted_name(kind))


def json_key_paths(name: str, value: Any) -> Iterator[str]:
    """Yield the paths of the keys in a JSON value. `*` replaces the name of a checked property."""
    if isinstance(value, list):
        for each in value:
            yield from json_key_paths(name, each)
    elif isinstance(value, dict):
        for key, each in value.items():
            path = f"{name}.{'*' if name.endswith('.claims') else key}"
            yield path
            yield from json_key_paths(path, each)


def output_fields() -> Iterator[str]:
    """Yield the fields that `--json` prints, and the columns of `--csv`."""
    from harness.cli import run_command

    def output(*arguments: str) -> str:
        with (
            contextlib.redirect_stdout(text := io.StringIO()),
            contextlib.redirect_stderr(io.StringIO()),
        ):
            run_command([*arguments])
        return text.getvalue()

    with tempfile.TemporaryDirectory() as folder:
        run = (
            "run",
            "--json",
            "--time-limit",
            "1",
            "--rate",
            "50",
            "--seed",
            "1",
            "--results",
            folder,
        )
        yield from json_key_paths("run --json", json.loads(output(*run, *SIMULATED.split())))
        for kind, options in KINDS_OF_RUN.items():
            with mock.patch.object(sys, "path", [*sys.path, str(ROOT / "tests" / "extensions")]):
                printed = json.loads(output(*run, *options.split()))
            paths = json_key_paths(f"run --json of {kind}", printed)
            yield from (path for path in paths if path.count(".") <= 2)  # deeper keys are data
        history = Path(folder, "history.edn")
        history.write_text(IMPOSSIBLE_READ)
        check = ("check", str(history), "--model", "register")
        yield from json_key_paths("check --json", json.loads(output(*check, "--json")))
        header = output(*check, "--csv").splitlines()[0]
        yield from (f"check --csv {column}" for column in header.split(","))


def current_surface(root: Path = ROOT) -> Lines:
    """Return the public API of the imported code by section. `root` is that code's checkout."""
    from harness import verdicts
    from harness.checkers import consistency, convergence
    from harness.checkers.isolation import LEVELS
    from harness.cli import cli
    from harness.serve.app import application
    from harness.testing import http_api
    from harness.violations import TYPES

    sources = [path for name in PRODUCT_PACKAGES for path in root.glob(f"{name}/**/*.py")]
    known = {
        "unreachable": verdicts.UNREACHABLE,
        "wrong usage": verdicts.USAGE,
        "crash": verdicts.CRASH,
        "interrupted": verdicts.INTERRUPTED,
    }
    codes = {
        {True: "valid", False: "invalid"}.get(v, "unknown"): c for v, c in verdicts.CODES.items()
    } | known
    return {
        "names": _sorted_unique(map(surface_line, public_names(root))),
        "commands": _sorted_unique(commands(cli)),
        "options of servers": _sorted_unique(
            each for name in SERVER_MODULES for each in server_options(name)
        ),
        "entry points": _sorted_unique(entry_point_names(root)),
        "pytest plugin": _sorted_unique(pytest_names(resolve_dotted_name(PLUGIN))),
        "inputs of the action": _sorted_unique(action_inputs(root)),
        "deliberate bugs": _sorted_unique(bug_names()),
        "types of violations": _sorted_unique(TYPES),
        "options of targets": _sorted_unique(target_option_names()),
        "levels of harness check --model": _sorted_unique(
            [*LEVELS, *consistency.MODELS, *convergence.MODELS]
        ),
        "files of a run": _sorted_unique(stored_fields()),
        "other JSON documents": _sorted_unique(json_document_fields()),
        "output of commands": _sorted_unique(output_fields()),
        "routes of harness serve": _sorted_unique(routes(application(root, ()))),
        "routes of harness up": _sorted_unique(
            routes(http_api.application(mock.Mock(), "", print))
        ),
        "exit codes": _sorted_unique(f"{code} {what}" for what, code in codes.items()),
        "environment variables": _sorted_unique(
            "".join(found)
            for path in sources
            for found in ENVIRONMENT_VARIABLE.findall(path.read_text())
        ),
    }


def _sorted_unique(lines: Iterable[str]) -> list[str]:
    return sorted(set(lines))


# --- the listing files


def parse_surface(text: str) -> Lines:
    """Parse the text of a public API listing into its lines, by section."""
    found: Lines = {}
    for line in text.splitlines():
        if line.startswith("["):
            found[line.strip("[]")] = lines = []
        elif line and not line.startswith("#"):
            lines.append(line)
    return found


def format_surface(lines: Lines, head: str) -> str:
    """Return the text of a public API listing that begins with `head`."""
    return head + "".join(
        f"\n[{name}]\n" + "".join(f"{x}\n" for x in entries) for name, entries in lines.items()
    )


def current_lines_by_name(
    section: str, listed: Iterable[str], now: Iterable[str]
) -> dict[str, str]:
    """Return the current lines of one section of the API listing, by name.

    Items that are no longer listed but still work are included.

    A previously listed item still works if it is a Python name that is no longer documented but can
    be imported, an entry point that has moved, or a value of an option that now accepts any value.
    """
    found = {parse_surface_line(each)[0]: each for each in now}
    options = {name.partition("=")[0] for name in found if "=" in name}
    for name in [
        parse_surface_line(each)[0] for each in listed if parse_surface_line(each)[0] not in found
    ]:
        if section == "names":
            with contextlib.suppress(ImportError, AttributeError):
                found[name] = surface_line(name)
        option, equals, _ = name.partition("=")
        if section == "commands" and equals and option in found and option not in options:
            found[name] = name
        if section == "entry points" and name in ENTRY_POINTS:
            found[name] = name
    return found


def updated_surface(listed: Lines, now: Lines) -> Lines:
    """Return the API listing with new items added.

    Broken items stay, so the test keeps failing.
    """
    updated: Lines = {}
    for section in {**now, **listed}:
        if section == REMOVALS_SECTION:
            continue
        old = {parse_surface_line(each)[0]: each for each in listed.get(section, [])}
        new = current_lines_by_name(section, old.values(), now.get(section, []))
        retained = {
            n: new[n] if n in new and not find_incompatibilities([each], {n: new[n]}) else each
            for n, each in old.items()
        }
        added = {n: each for n, each in new.items() if n not in newly_required(old, new)}
        updated[section] = sorted({**added, **retained}.values())
    return updated | (
        {REMOVALS_SECTION: listed[REMOVALS_SECTION]} if REMOVALS_SECTION in listed else {}
    )


def releases() -> dict[str, Lines]:
    """Return the public API listing of each release."""
    return {path.stem: parse_surface(path.read_text()) for path in sorted(RELEASED.glob("*.txt"))}


def accumulated_surface() -> Lines:
    """Return the public API of all releases together with what was added since."""
    found: dict[str, dict[str, str]] = {}
    for lines in [*releases().values(), parse_surface(SURFACE_FILE.read_text())]:
        for section, entries in lines.items():
            found.setdefault(section, {}).update(
                (parse_surface_line(each)[0], each) for each in entries
            )
    return {section: list(entries.values()) for section, entries in found.items()}


def breaking_changes(listed: Lines, now: Lines) -> list[str]:
    """Return the incompatible changes to the listed API, except for accepted removals."""
    gone = {
        each.partition(": ")[0]
        for each in parse_surface(SURFACE_FILE.read_text())[REMOVALS_SECTION]
    }
    found = []
    for section, lines in listed.items():
        if section != REMOVALS_SECTION:
            lines = [each for each in lines if parse_surface_line(each)[0] not in gone]
            today = current_lines_by_name(section, lines, now.get(section, []))
            found += [f"[{section}] {each}" for each in find_incompatibilities(lines, today)]
    return found


def write_release_surface(release: str, lines: Lines) -> None:
    """Write the API listing of a release. Raises FileExistsError rather than replace it."""
    with (RELEASED / f"{release}.txt").open("x") as file:
        file.write(
            format_surface(lines, f"# The public surface of {release}. Never edit this file.\n")
        )


def main() -> None:
    parser = argparse.ArgumentParser(description="Record the public surface.")
    parser.add_argument("--release", metavar="NAME", help="record it as that of a new release")
    if release := parser.parse_args().release:
        write_release_surface(release, current_surface())
        return
    text = SURFACE_FILE.read_text()
    after = updated_surface(accumulated_surface(), current_surface())
    for released in releases().values():
        for section, lines in released.items():
            after[section] = sorted({*after[section]} - {*lines})
    SURFACE_FILE.write_text(format_surface(after, text[: text.index("\n[")]))
    print(f"updated {SURFACE_FILE.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
