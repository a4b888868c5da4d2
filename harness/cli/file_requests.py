"""Refuses a test file if a command would drop its faults or requirements.

The functions expect a file whose keys and tables `Translator` has validated.
"""

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.cli.arguments import options_of
from harness.cli.file_faults import FAULTS
from harness.cli.option_sets import option_sets
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.spec import FLAGS
from harness.violations.checks import LIMIT_FIELDS

COMMANDS: Final = ("run", "hunt", "matrix")  # each can have a table with keys for it alone
VARIANTS: Final = "variants"
TABLES: Final = (*COMMANDS, FAULTS, VARIANTS)
FAULT_KEYS: Final = ("nemesis", "plan")
# The keys that can fail a run that would pass without them.
REQUIREMENTS: Final = (
    *(FLAGS[field] for field in LIMIT_FIELDS), "gate", "expect", "consistency", "require-ok",
    "require-fault", "answers-as", *(key for each in option_sets() for key in each.requirements),
)  # fmt: skip
# The only keys that a command skips if it lacks their option, by reason.
HARMLESS: Final = {
    "it affects only the output": (
        "junit", "summary", "json", "quiet", "verbose", "trace", "no-shrink", "variant",
    ),
    "it affects only how many runs start, and where": (
        "runs", "test-count", "seeds", "until-invalid", "repeat", "for", "jobs", "at-once",
        "scheduler",
    ),
}  # fmt: skip


class _Key(NamedTuple):
    path: KeyPath
    value: Any


class FileRules:
    """How a command treats the keys of a test file that it has no option for.

    Attributes:
        harmless: The keys that it may skip, by reason.
        selects_faults: Whether it chooses the faults from the file and its own options.
    """

    harmless: Mapping[str, Sequence[str]] = HARMLESS
    selects_faults = True

    def why_harmless(self, key: str, value: Any) -> str | None:
        """Return why the command may skip a key; None if it must not."""
        for reason, keys in self.harmless.items():
            if key in keys:
                return reason
        return None if _asks(key, value) else "it asks for nothing"

    def implied_keys(self, keys: Collection[str]) -> Sequence[str]:
        """Return the keys that the command does not need, because one of `keys` includes them."""
        return ()

    def dropped_tables(self, file: TomlFile) -> Iterator[tuple[KeyPath, str]]:
        """Yield each table that the command would drop, with a remedy."""
        yield from ()


USUAL_RULES: Final = FileRules()


def chosen_variant(file: TomlFile, command: str, typed: Mapping[str, Any]) -> str | None:
    """Return the variant that --variant selects, or else the file's key `variant`."""
    if "variant" in typed:
        return str(typed["variant"])
    key = _keys_of(file, command).get("variant")
    return str(key.value) if key and str(key.value) in file.content.get(VARIANTS, {}) else None


def command_for(file: TomlFile, typed: Mapping[str, Any]) -> str | None:
    """Return the first command that honours the file with these options, if there is one."""
    names = ("run", "matrix", "hunt")
    return next((name for name in names if not any(_dropped(file, name, typed, USUAL_RULES))), None)


def refuse_dropped_keys(
    file: TomlFile, command: str, typed: Mapping[str, Any], rules: FileRules = USUAL_RULES
) -> None:
    """Raise `UsageError` if the command would drop a key that can affect a verdict.

    `typed` has the values of the options on the command line, by parameter name.
    """
    for path, remedy in _dropped(file, command, typed, rules):
        name = str(file.path)
        words = [f"./{name}" if name.startswith("-") else name]
        other = command_for(file, {})
        if path[-2:-1] == ("fault-command",):
            other, words = command, [*words, "--nemesis", path[-1]]
        if other is not None:
            remedy = f"use `{shlex.join(['harness', other, *words])}`, or {remedy}"
        raise file.error(path, f"`harness {command}` would ignore {'.'.join(path)}: {remedy}")


def _dropped(
    file: TomlFile, command: str, typed: Mapping[str, Any], rules: FileRules
) -> Iterator[tuple[KeyPath, str]]:
    """Yield each key that the command must not skip but would, with a remedy for this command."""
    content, options = file.content, options_of(command)
    variants = content.get(VARIANTS, {})
    variant = None if command == "matrix" else chosen_variant(file, command, typed)
    overrides = _keys((VARIANTS, variant or ""), variants.get(variant, {}))
    unset = _as_list(overrides.pop("unset").value) if "unset" in overrides else []
    own = {name: key for name, key in _keys_of(file, command).items() if name not in unset}
    own |= overrides
    for name in rules.implied_keys(own):
        own.pop(name, None)
    if command != "matrix":  # a matrix passes the options that it lacks to its runs
        for name, (path, value) in own.items():
            if f"--{name}" not in options and rules.why_harmless(name, value) is None:
                yield path, "move the key to the table [run]"
    yield from rules.dropped_tables(file)

    # A key on the command line or in the command's own table is a choice among the alternatives.
    flags = options_of("run") | options
    chosen = {flag.removeprefix("--") for flag, option in flags.items() if option.name in typed}
    chosen |= {name for name, key in own.items() if len(key.path) > 1}
    alternatives = [*_alternatives(file, typed, has_variant=variant is not None)]
    definitions: list[_Key] = []
    if command == "matrix":
        if any(name in FAULT_KEYS for name, _ in alternatives):
            return
        definitions = [key for name, key in alternatives if name == "fault-command"]
        alternatives = []
    has_faults = (
        not chosen.isdisjoint(FAULT_KEYS)
        or any(name in own and _asks(name, own[name].value) for name in FAULT_KEYS)
        or (bool(content.get(FAULTS)) and "nemesis" not in own)
    )
    for name, (path, value) in alternatives:
        is_shared = name in own and _as_list(own[name].value) == _as_list(value)
        if name in FAULT_KEYS:
            is_dropped = not has_faults
        else:
            is_dropped = name in REQUIREMENTS and name not in chosen and not is_shared
        if is_dropped and _asks(name, value):
            if path[0] == VARIANTS:
                choice = "--variant" if command == "run" else "the top-level key `variant`"
                yield path, f"select one variant with {choice}"
            elif f"--{name}" in options:
                yield path, f"choose a value with --{name}"
            else:
                yield path, "remove the key"
    if has_faults or not rules.selects_faults:
        return
    if command != "hunt":  # a hunt generates faults
        for other in ("run", "hunt"):
            for name, (path, value) in _keys((other,), content.get(other, {})).items():
                if name in FAULT_KEYS and _asks(name, value):
                    yield path, "choose the faults with --nemesis"
    definitions += [own["fault-command"]] if "fault-command" in own else []
    is_selected = "nemesis" in own or any(
        "nemesis" in table
        for table in (*(content.get(c, {}) for c in COMMANDS), *variants.values())
    )
    for path, value in [] if is_selected else definitions:
        for name in value if isinstance(value, dict) else ():
            yield (*path[:-1], "fault-command", name), "list the fault in the key `nemesis`"


def _alternatives(
    file: TomlFile, typed: Mapping[str, Any], *, has_variant: bool
) -> Iterator[tuple[str, _Key]]:
    """Yield the keys of [matrix], and of the scenarios and variants that no option excludes."""
    matrix = _keys(("matrix",), file.content.get("matrix", {}))
    entries = _as_list(matrix.pop("nemesis").value) if "nemesis" in matrix else []
    yield from matrix.items()
    for each in entries:
        scenario = each if isinstance(each, dict) else {"nemesis": each}
        if "nemesis" not in typed or _as_list(scenario.get("nemesis")) == typed["nemesis"]:
            for name, key in _keys(("matrix", "nemesis"), scenario).items():
                yield name, key._replace(path=key.path[:2]) if name == "nemesis" else key
    if not has_variant:
        for name, table in file.content.get(VARIANTS, {}).items():
            yield from _keys((VARIANTS, name), table).items()


def _keys_of(file: TomlFile, command: str) -> dict[str, _Key]:
    """Return the top-level keys, overridden by those in the command's own table."""
    shared = {key: value for key, value in file.content.items() if key not in TABLES}
    return _keys((), shared) | _keys((command,), file.content.get(command, {}))


def _keys(prefix: KeyPath, table: Mapping[str, Any]) -> dict[str, _Key]:
    return {key.replace("_", "-"): _Key((*prefix, key), value) for key, value in table.items()}


def _asks(key: str, value: Any) -> bool:
    """Return whether a value, or one in a list of alternatives, differs from omitting the key."""
    neutral = {"nemesis": "none", "expect": "valid"}.get(key)
    return any(each is not False and each not in (neutral, {}) for each in _as_list(value))


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
