"""The public surface: all that programs, scripts and stored files of users may rely on.

    python -m tests.support.surface

adds to `tests/repository/surface.txt` what is new. It removes no line, and adds none that breaks
what is there: that is done by hand, with the reason in the last section. A list made anew each time
was rejected, as a loss would then be one changed line among many; so was a list of names alone, as
an argument that becomes necessary breaks a program as much as a function that is gone.

Names are those that `harness` exports, those that the documents and `tests/extensions` import, and
those that have moved. `tests.support.compatibility` says what a line means.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import inspect
import re
import warnings
from collections.abc import Iterable, Iterator, Mapping
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

import click
import msgspec

from harness.registry import load, names
from harness.renamed import TABLE
from tests.support.compatibility import REQUIRED, demanded, missing, split

ROOT = Path(__file__).resolve().parents[2]
LIST = ROOT / "tests" / "repository" / "surface.txt"
GONE = "gone"
# What is read from the environment; ours also stand in constants, or are given to commands.
VARIABLE = re.compile(r'(?:environ\.get\(|envvar=)"([A-Z_]+)"|"(HARNESS_[A-Z_]+)["=]')
OURS = ("harness", "targets")
Lines = dict[str, list[str]]  # by section


class _Some:
    """Stands for any default value."""

    def __repr__(self) -> str:
        return "..."


# --- names


def shown(texts: Iterable[str]) -> list[str]:
    """Return what pieces of Python import from the product, and take from imported modules."""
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
                if whole not in (None, *OURS) and inspect.ismodule(resolved(whole)):
                    found.setdefault(f"{whole}.{node.attr}")
            if isinstance(node, ast.ClassDef):
                found |= dict.fromkeys(_inherited(node, bound))
    return sorted(found)


def _inherited(made: ast.ClassDef, bound: Mapping[str, str]) -> Iterator[str]:
    """Yield what a user's class replaces, or uses, of a class of ours that it is made from."""
    names = {
        n.name for n in ast.walk(made) if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    names |= {n.attr for n in ast.walk(made)
              if isinstance(n, ast.Attribute) and ast.unparse(n.value) == "self"}  # fmt: skip
    for base in (bound.get(ast.unparse(b)) for b in made.bases):
        if base is not None:
            yield from (f"{base}.{n}" for n in sorted(names)
                        if hasattr(resolved(base), n) and not n.startswith("_"))  # fmt: skip


def documents(root: Path) -> Iterator[str]:
    """Yield the Python in the documents, and that of the examples of extensions."""
    for path in [root / "README.md", *sorted(root.glob("docs/*.md"))]:
        yield from re.findall(r"```python\n(.*?)```", path.read_text(), re.DOTALL)
    for path in sorted(root.glob("tests/extensions/*.py")):
        yield path.read_text()


def resolved(name: str) -> Any:
    """Return what a dotted name stands for. Raises ImportError or AttributeError."""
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
    """Return the line of a name. Raises ImportError or AttributeError."""
    holder, _, last = name.rpartition(".")
    within = resolved(holder) if holder else None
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
    found = resolved(name)
    ours = msgspec.Struct in getattr(found, "__mro__", ()) or (
        inspect.isfunction(getattr(found, "__init__", None))
        and found.__init__.__module__.split(".")[0] in OURS
    )
    called = ours and not getattr(found, "_is_protocol", False)
    return name + (_signature(found) if called or inspect.isroutine(found) else "")


def _members(kind: type) -> list[str]:
    """Return the public members of a class that are ours."""
    found: dict[str, None] = {}
    for each in kind.__mro__:
        if each.__module__.split(".")[0] in OURS:
            found |= dict.fromkeys([*vars(each), *inspect.get_annotations(each)])
    return [name for name in found if not name.startswith("_")]


def exported() -> Iterator[str]:
    """Yield what `harness` exports, with the members of classes. What an argument of a constructor
    has set stands there."""
    import harness

    for each in harness.__all__:
        name = f"harness.{each}"
        yield name
        found = resolved(name)
        if inspect.isclass(found):
            given = line(name)
            yield from (f"{name}.{member}" for member in _members(found)
                        if not re.search(rf"\b{member}\b", given.removeprefix(name)))  # fmt: skip


def _signature(of: Any, *, method: bool = False) -> str:
    try:
        found = inspect.signature(of)
    except (TypeError, ValueError):  # of a type alias, or in C
        return ""
    parameters = [
        p.replace(annotation=p.empty, default=p.empty if p.default is p.empty else _Some())
        for p in found.parameters.values()
    ]
    return str(inspect.Signature(parameters[method:])).replace(" = ", "=")


# --- everything else


def commands(group: click.Group) -> Iterator[str]:
    """Yield commands, their arguments and options, and the values of options that have few."""
    context = click.Context(group)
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


def registered() -> Iterator[str]:
    """Yield the names in the groups of entry points."""
    for group in entry_points().groups:
        if group.startswith("harness."):
            yield from (f"{group}/{entry.name}" for entry in entry_points(group=group))


def options() -> Iterator[str]:
    """Yield what `--option` takes, by target."""
    for name in names("harness.targets"):
        yield from (f"{name} {option}" for option in load("harness.targets", name).settings)


def fields(name: str, kind: Any) -> Iterator[str]:
    """Yield the fields of a stored struct, and of those in it."""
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


def stored() -> Iterator[str]:
    """Yield the fields of all files of a run."""
    from harness.history import events, record
    from harness.history.operations import Op

    yield from fields("test.json", record.RunRecord)
    yield from fields("results.json", record.Results)
    yield from fields("hashes.json", record.Hashes)
    yield from fields("history.jsonl", Op)
    for kind in (events.FaultBegan, events.FaultEnded):
        yield from fields(f"history.jsonl {kind.__name__}", kind)
    for name, noted in events._NOTED.items():
        yield f"history.jsonl {name}"
        yield from fields(f"history.jsonl {name}", noted)


def today() -> Lines:
    """Return the surface of the sources, in sections."""
    from harness import verdicts
    from harness.checkers import consistency, convergence
    from harness.checkers.isolation import LEVELS
    from harness.cli import cli
    from harness.serve.app import application

    moved = [old.replace(":", ".") for old in TABLE if "/" not in old]
    sources = [path for name in OURS for path in ROOT.glob(f"{name}/**/*.py")]
    known = {"unreachable": verdicts.UNREACHABLE, "wrong usage": verdicts.USAGE,
             "crash": verdicts.CRASH, "interrupted": verdicts.INTERRUPTED}  # fmt: skip
    codes = {{True: "valid", False: "invalid"}.get(v, "unknown"): c
             for v, c in verdicts.CODES.items()} | known  # fmt: skip
    return {
        "names": _once(map(line, [*exported(), *shown(documents(ROOT)), *moved])),
        "commands": _once(commands(cli)),
        "entry points": _once(registered()),
        "options of targets": _once(options()),
        "levels of harness check --model": _once(
            [*LEVELS, *consistency.MODELS, *convergence.MODELS]
        ),
        "files of a run": _once(stored()),
        "routes of harness serve": _once(r.path or "/" for r in application(ROOT, ()).routes),  # type: ignore[attr-defined]
        "exit codes": _once(f"{code} {what}" for what, code in codes.items()),
        "environment variables": _once(
            "".join(found) for path in sources for found in VARIABLE.findall(path.read_text())
        ),
    }


def _once(lines: Iterable[str]) -> list[str]:
    return sorted(set(lines))


# --- the list


def read(text: str) -> Lines:
    """Return the lines of a list, by section."""
    found: Lines = {}
    for line in text.splitlines():
        if line.startswith("["):
            found[line.strip("[]")] = lines = []
        elif line and not line.startswith("#"):
            lines.append(line)
    return found


def written(lines: Lines, head: str) -> str:
    """Return the text of a list."""
    return head + "".join(f"\n[{name}]\n" + "".join(f"{x}\n" for x in its)
                          for name, its in lines.items())  # fmt: skip


def by_name(section: str, listed: Iterable[str], now: Iterable[str]) -> dict[str, str]:
    """Return today's lines by name, also those of listed names that are found in another way: names
    of Python that no document shows any more, names that have moved, and values of an option that
    takes any."""
    found = {split(each)[0]: each for each in now}
    options = {name.partition("=")[0] for name in found if "=" in name}
    for name in [split(each)[0] for each in listed if split(each)[0] not in found]:
        if section == "names":
            with contextlib.suppress(ImportError, AttributeError):
                found[name] = line(name)
        option, equals, _ = name.partition("=")
        if section == "commands" and equals and option in found and option not in options:
            found[name] = name
        if section == "entry points" and name in TABLE:
            found[name] = name
    return found


def renewed(listed: Lines, now: Lines) -> Lines:
    """Return the list with what is new. Lines that today's surface does not fulfil stay, so that
    the test goes on failing."""
    made: Lines = {}
    for section in {**now, **listed}:
        if section == GONE:
            continue
        old = {split(each)[0]: each for each in listed.get(section, [])}
        new = by_name(section, old.values(), now.get(section, []))
        kept = {n: new[n] if n in new and not missing([each], {n: new[n]}) else each
                for n, each in old.items()}  # fmt: skip
        more = {n: each for n, each in new.items() if n not in demanded(old, new)}
        made[section] = sorted({**more, **kept}.values())
    return made | ({GONE: listed[GONE]} if GONE in listed else {})


def main() -> None:
    text = LIST.read_text() if LIST.exists() else ""
    head = text[: text.index("\n[")] if "\n[" in text else "# The public surface\n"
    before = read(text)
    after = renewed(before, today())
    LIST.write_text(written(after, head))
    count = sum(map(len, after.values())) - sum(map(len, before.values()))
    print(f"{count} lines are new in {LIST.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
