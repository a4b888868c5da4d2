"""Lists the public surface: everything that users' programs, scripts and stored files rely on.

    python -m tests.support.surface                  # add new items to surface.txt
    python -m tests.support.surface --release NAME   # write released/NAME.txt, once

`tests/repository/released/` has the surface of each release, and no command changes these files.
`tests/repository/surface.txt` has the items added since, and the accepted removals with their
reasons. The first command never removes a line, and never adds a line that breaks a listed item.

A Python name is public if `harness` exports it, the documents or `tests/extensions` import it, it
is the type of a pytest fixture, or it has moved. For exported, documented and fixture classes, all
public members are included. `tests.support.compatibility` explains the format of a line.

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
import tempfile
import tomllib
import warnings
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

import click
import msgspec

from harness.compat.old_names import ENTRY_POINTS, MODULES, NAMES
from harness.registry import load, names
from tests.support.compatibility import REQUIRED, missing, newly_required, split

ROOT = Path(__file__).resolve().parents[2]
LIST = ROOT / "tests" / "repository" / "surface.txt"
RELEASED = LIST.with_name("released")
GONE = "gone"
# Matches reads of environment variables. HARNESS_* names also match in constants and in assignments
# that are passed to commands.
VARIABLE = re.compile(r'(?:environ\.get\(|envvar=)"([A-Z_]+)"|"(HARNESS_[A-Z_]+)["=]')
OURS = ("harness", "targets")
PLUGIN = "consistency_harness.pytest_plugin"
SERVERS = ("targets.memorydb_py", "targets.redis_model", "targets.replicated.redis_model")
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
    """Return the names of the product that Python snippets import or access through modules."""
    found: dict[str, None] = {}
    bound: dict[str, str] = {}
    for text in texts:
        for node in ast.walk(tree := ast.parse(text)):
            if isinstance(node, ast.Import):
                bound |= {a.asname or a.name: a.name for a in node.names if a.name in OURS}
            if isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[0] in OURS:
                bound |= {a.asname or a.name: f"{node.module}.{a.name}" for a in node.names}
        found |= dict.fromkeys(each for each in bound.values() if each not in OURS)
        for node in ast.walk(tree):
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
                whole = bound.get(node.value.id)
                if whole not in (None, *OURS) and inspect.ismodule(resolve_dotted_name(whole)):
                    found.setdefault(f"{whole}.{node.attr}")
            if isinstance(node, ast.ClassDef):
                found |= dict.fromkeys(_inherited(node, bound))
    return sorted(found)


def _inherited(made: ast.ClassDef, bound: Mapping[str, str]) -> Iterator[str]:
    """Yield the members of a harness base class that a user's subclass overrides or uses."""
    names = {
        n.name for n in ast.walk(made) if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    names |= {n.attr for n in ast.walk(made)
              if isinstance(n, ast.Attribute) and ast.unparse(n.value) == "self"}  # fmt: skip
    for base in (bound.get(ast.unparse(b)) for b in made.bases):
        if base is not None:
            yield from (
                f"{base}.{n}"
                for n in sorted(names)
                if hasattr(resolve_dotted_name(base), n) and not n.startswith("_")
            )


def documents(root: Path) -> Iterator[str]:
    """Yield the Python code blocks of the README and the documents."""
    for path in [root / "README.md", *sorted(root.glob("docs/*.md"))]:
        yield from re.findall(r"```python\n(.*?)```", path.read_text(), re.DOTALL)


def names_in_prose(root: Path) -> Iterator[str]:
    """Yield the dotted names that the documents mention, such as `harness.db.Hunting`."""
    for path in [root / "README.md", *sorted(root.glob("docs/*.md"))]:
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


def line(name: str) -> str:
    """Return the listing line of a dotted Python name. Raises ImportError or AttributeError."""
    holder, _, last = name.rpartition(".")
    within = resolve_dotted_name(holder) if holder else None
    if inspect.isclass(within):
        if last not in _members(within):
            raise AttributeError(f"{name} is gone")
        it = inspect.getattr_static(within, last, None)
        has_default = isinstance(it, bool | int | str)
        protocol = getattr(within, "_is_protocol", False) and not has_default
        call = ""
        if inspect.isfunction(it) or isinstance(it, classmethod | staticmethod):
            call = _signature(getattr(within, last), method=inspect.isfunction(it))
        return f"{name}{call}{REQUIRED if protocol else ''}"
    found = resolve_dotted_name(name)
    ours = msgspec.Struct in getattr(found, "__mro__", ()) or (
        inspect.isfunction(getattr(found, "__init__", None))
        and found.__init__.__module__.split(".")[0] in OURS
    )
    called = ours and not getattr(found, "_is_protocol", False)
    return name + (_signature(found) if called or inspect.isroutine(found) else "")


@functools.cache
def _members(kind: type) -> list[str]:
    """Return the public members and instance attributes that a class has from product classes."""
    found: dict[str, None] = {}
    for each in kind.__mro__:
        if each.__module__.split(".")[0] in OURS:
            found |= dict.fromkeys(
                [*vars(each), *inspect.get_annotations(each), *_instance_attributes(each)]
            )
    return [name for name in found if not name.startswith("_")]


def _instance_attributes(kind: type) -> list[str]:
    """Return the attributes that the methods of a class set on `self`."""
    definition = _classes(kind.__module__).get(kind.__name__)
    return [node.attr for node in (ast.walk(definition) if definition else ())
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
            and ast.unparse(node.value) == "self"]  # fmt: skip


@functools.cache
def _classes(module: str) -> dict[str, ast.ClassDef]:
    tree = ast.parse(inspect.getsource(importlib.import_module(module)))
    return {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}


def fixture_types() -> list[str]:
    """Return the product's classes that pytest fixtures return, which users use without import."""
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
        *imported_names(documents(root)),
        *names_in_prose(root),
        *fixture_types(),
    ]:
        yield name
        if inspect.isclass(found := resolve_dotted_name(name)):
            yield from (f"{name}.{member}" for member in _members(found))
    yield from imported_names(
        path.read_text() for path in sorted(root.glob("tests/extensions/*.py"))
    )


def _signature(of: Any, *, method: bool = False) -> str:
    try:
        found = inspect.signature(of)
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
            must = REQUIRED if each.required else ""
            if isinstance(each, click.Argument):
                yield f"{name} {(each.name or '').upper()}{'...' if each.nargs == -1 else ''}{must}"
                continue
            for flag in (*each.opts, *each.secondary_opts):
                yield f"{name} {flag}{must}"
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
        must = REQUIRED if each.required else ""
        for flag in each.option_strings or [each.dest.upper()]:
            yield f"{module} {flag}{must}"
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


def bugs() -> Iterator[str]:
    """Yield `target bug` for each value that `--bug` accepts."""
    for name in names("harness.targets"):
        yield from (f"{name} {bug}" for bug in getattr(load("harness.targets", name), "bugs", ()))


def options() -> Iterator[str]:
    """Yield `target option` for each setting that `--option` accepts."""
    for name in names("harness.targets"):
        yield from (f"{name} {option}" for option in load("harness.targets", name).settings)


def fields(name: str, kind: Any) -> Iterator[str]:
    """Yield the paths of the fields of a stored struct, including those of nested structs."""
    info = msgspec.inspect.type_info(kind) if not isinstance(kind, msgspec.inspect.Type) else kind
    if isinstance(info, msgspec.inspect.UnionType):
        for each in info.types:
            yield from fields(name, each)
    elif isinstance(info, msgspec.inspect.DictType):
        yield from fields(f"{name}.*", info.value_type)
    elif isinstance(info, msgspec.inspect.CollectionType):
        yield from fields(name, info.item_type)
    elif isinstance(info, msgspec.inspect.StructType):
        for each in info.fields:
            yield f"{name}.{each.encode_name}{REQUIRED if each.required else ''}"
            yield from fields(f"{name}.{each.encode_name}", each.type)


def stored_fields() -> Iterator[str]:
    """Yield the fields of all files of a run."""
    from harness.history import events, record
    from harness.history.operations import Op

    yield from fields("test.json", record.RunRecord)
    yield from fields("results.json", record.Results)
    yield from fields("hashes.json", record.Hashes)
    yield from fields("history.jsonl", Op)
    for kind in (events.FaultBegan, events.FaultEnded):
        yield from fields(f"history.jsonl {kind.__name__}", kind)
    for name, noted in events._EVENT_TYPES_BY_NAME.items():
        yield f"history.jsonl {name}"
        yield from fields(f"history.jsonl {name}", noted)


def documents_in_json() -> Iterator[str]:
    """Yield the fields of the JSON documents in `TYPED_JSON`."""
    for name, kind in TYPED_JSON.items():
        yield from fields(name, resolve_dotted_name(kind))


def keys(name: str, value: Any) -> Iterator[str]:
    """Yield the paths of the keys in a JSON value. `*` replaces the name of a checked property."""
    if isinstance(value, list):
        for each in value:
            yield from keys(name, each)
    elif isinstance(value, dict):
        for key, each in value.items():
            path = f"{name}.{'*' if name.endswith('.claims') else key}"
            yield path
            yield from keys(path, each)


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
        run = ("run", "--env", "simulated", "--target", "redis-model", "--time-limit", "1",
               "--rate", "50", "--seed", "1", "--results", folder)  # fmt: skip
        yield from keys("run --json", json.loads(output(*run, "--json")))
        history = Path(folder, "history.edn")
        history.write_text(IMPOSSIBLE_READ)
        check = ("check", str(history), "--model", "register")
        yield from keys("check --json", json.loads(output(*check, "--json")))
        header = output(*check, "--csv").splitlines()[0]
        yield from (f"check --csv {column}" for column in header.split(","))


def current_surface(root: Path = ROOT) -> Lines:
    """Return the surface of the imported code by section. `root` is the checkout of that code."""
    from harness import verdicts
    from harness.checkers import consistency, convergence
    from harness.checkers.isolation import LEVELS
    from harness.cli import cli
    from harness.serve.app import application
    from harness.testing import http_api
    from harness.violations import TYPES

    moved = [old.replace(":", ".") for old in (*MODULES, *NAMES)]
    sources = [path for name in OURS for path in root.glob(f"{name}/**/*.py")]
    known = {"unreachable": verdicts.UNREACHABLE, "wrong usage": verdicts.USAGE,
             "crash": verdicts.CRASH, "interrupted": verdicts.INTERRUPTED}  # fmt: skip
    codes = {{True: "valid", False: "invalid"}.get(v, "unknown"): c
             for v, c in verdicts.CODES.items()} | known  # fmt: skip
    return {
        "names": _sorted_unique(map(line, [*public_names(root), *moved])),
        "commands": _sorted_unique(commands(cli)),
        "options of servers": _sorted_unique(
            each for name in SERVERS for each in server_options(name)
        ),
        "entry points": _sorted_unique(entry_point_names(root)),
        "pytest plugin": _sorted_unique(pytest_names(resolve_dotted_name(PLUGIN))),
        "inputs of the action": _sorted_unique(action_inputs(root)),
        "deliberate bugs": _sorted_unique(bugs()),
        "types of violations": _sorted_unique(TYPES),
        "options of targets": _sorted_unique(options()),
        "levels of harness check --model": _sorted_unique(
            [*LEVELS, *consistency.MODELS, *convergence.MODELS]
        ),
        "files of a run": _sorted_unique(stored_fields()),
        "other JSON documents": _sorted_unique(documents_in_json()),
        "output of commands": _sorted_unique(output_fields()),
        "routes of harness serve": _sorted_unique(routes(application(root, ()))),
        "routes of harness up": _sorted_unique(
            routes(http_api.application(mock.Mock(), "", print))
        ),
        "exit codes": _sorted_unique(f"{code} {what}" for what, code in codes.items()),
        "environment variables": _sorted_unique(
            "".join(found) for path in sources for found in VARIABLE.findall(path.read_text())
        ),
    }


def _sorted_unique(lines: Iterable[str]) -> list[str]:
    return sorted(set(lines))


# --- the listing files


def read(text: str) -> Lines:
    """Parse the text of a surface file into its lines, by section."""
    found: Lines = {}
    for line in text.splitlines():
        if line.startswith("["):
            found[line.strip("[]")] = lines = []
        elif line and not line.startswith("#"):
            lines.append(line)
    return found


def format_surface(lines: Lines, head: str) -> str:
    """Return the text of a surface file that begins with `head`."""
    return head + "".join(f"\n[{name}]\n" + "".join(f"{x}\n" for x in its)
                          for name, its in lines.items())  # fmt: skip


def by_name(section: str, listed: Iterable[str], now: Iterable[str]) -> dict[str, str]:
    """Return the current lines of a section by name, including unlisted items that still work.

    A previously listed item still works if it is a Python name that is no longer documented but can
    be imported, an entry point that has moved, or a value of an option that now accepts any value.
    """
    found = {split(each)[0]: each for each in now}
    options = {name.partition("=")[0] for name in found if "=" in name}
    for name in [split(each)[0] for each in listed if split(each)[0] not in found]:
        if section == "names":
            with contextlib.suppress(ImportError, AttributeError):
                found[name] = line(name)
        option, equals, _ = name.partition("=")
        if section == "commands" and equals and option in found and option not in options:
            found[name] = name
        if section == "entry points" and name in ENTRY_POINTS:
            found[name] = name
    return found


def updated_surface(listed: Lines, now: Lines) -> Lines:
    """Return the listing with new items added. Broken items stay, so the test keeps failing."""
    made: Lines = {}
    for section in {**now, **listed}:
        if section == GONE:
            continue
        old = {split(each)[0]: each for each in listed.get(section, [])}
        new = by_name(section, old.values(), now.get(section, []))
        kept = {n: new[n] if n in new and not missing([each], {n: new[n]}) else each
                for n, each in old.items()}  # fmt: skip
        more = {n: each for n, each in new.items() if n not in newly_required(old, new)}
        made[section] = sorted({**more, **kept}.values())
    return made | ({GONE: listed[GONE]} if GONE in listed else {})


def releases() -> dict[str, Lines]:
    """Return the surface of each release."""
    return {path.stem: read(path.read_text()) for path in sorted(RELEASED.glob("*.txt"))}


def accumulated_surface() -> Lines:
    """Return the surface of all releases together with what was added since."""
    found: dict[str, dict[str, str]] = {}
    for lines in [*releases().values(), read(LIST.read_text())]:
        for section, its in lines.items():
            found.setdefault(section, {}).update((split(each)[0], each) for each in its)
    return {section: list(its.values()) for section, its in found.items()}


def breaking_changes(listed: Lines, now: Lines) -> list[str]:
    """Return the incompatible changes to the listed surface, except for accepted removals."""
    gone = {each.partition(": ")[0] for each in read(LIST.read_text())[GONE]}
    found = []
    for section, lines in listed.items():
        if section != GONE:
            lines = [each for each in lines if split(each)[0] not in gone]
            today = by_name(section, lines, now.get(section, []))
            found += [f"[{section}] {each}" for each in missing(lines, today)]
    return found


def freeze(release: str, lines: Lines) -> None:
    """Write the surface of a release. Raises FileExistsError rather than replace it."""
    with (RELEASED / f"{release}.txt").open("x") as file:
        file.write(
            format_surface(lines, f"# The public surface of {release}. Never edit this file.\n")
        )


def main() -> None:
    parser = argparse.ArgumentParser(description="Record the public surface.")
    parser.add_argument("--release", metavar="NAME", help="record it as that of a new release")
    if release := parser.parse_args().release:
        freeze(release, current_surface())
        return
    text = LIST.read_text()
    after = updated_surface(accumulated_surface(), current_surface())
    for released in releases().values():
        for section, lines in released.items():
            after[section] = sorted({*after[section]} - {*lines})
    LIST.write_text(format_surface(after, text[: text.index("\n[")]))
    print(f"updated {LIST.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
