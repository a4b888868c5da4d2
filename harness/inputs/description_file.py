"""Reads and validates the table `[database]` of a test file.

Mistakes are reported with their line before any server starts. Otherwise a misspelled placeholder
in `remove` would appear only in the middle of a run.
"""

import re
import shlex
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from harness.errors import UsageError
from harness.inputs.description import ACTIONS, EMBEDDED_DRIVER, PROMISES, Description, Step
from harness.inputs.placeholders import PEER_LISTS, expand, names_in, port_fields
from harness.inputs.quantities import parse_duration_s
from harness.inputs.toml_file import KeyPath, TomlFile
from harness.registry import did_you_mean

TABLE: Final = "database"
MAX_NAMES: Final = 10  # of named ports, and of auxiliary processes
MAX_EMBEDDED_PROCESSES: Final = 100
_DURATIONS: Final = ("start_timeout", "query_timeout", "failover_time", "min_lease")
_SHELL_OPERATORS: Final = ("|", "||", "&&", ";", "&", ">", ">>", "<", "2>&1")
_NODE: Final = re.compile(r"n[1-9]\d*")
# Names that placeholders, nodes, client hosts or the harness' own logs already use.
_RESERVED: Final = re.compile(r"[nc]\d+|client|address|leader|local|option|driver|proxy|guard")
_FILE_NAME: Final = re.compile(r"\w[\w.-]{0,63}", re.ASCII)
Reader = Callable[[KeyPath, Any], Any]


class _Mistake(Exception):
    """A mistake in a key below `[database]`. The arguments are the key and a message."""


def read_description(path: str) -> Description:
    """Return the cluster that a test file describes. Raises `UsageError`."""
    file = TomlFile(Path(path))
    table = file.content.get(TABLE)
    if not isinstance(table, dict):
        raise UsageError(f"{path} has no table [{TABLE}]; see docs/guides/my-database.md")
    try:
        fields = _read_table((), table, _READERS)
        actions: dict[str, Any] = {name: fields.pop(name) for name in ACTIONS if name in fields}
        durations = {f"{name}_s": fields.pop(name) for name in _DURATIONS if name in fields}
        fields.setdefault("name", re.sub(r"[^\w-]", "-", Path(path).stem)[:64])
        fields["driver"] = None if "protocol" in fields else driver_of(file)
        if "embedded_processes" in fields:
            if fields["driver"] or "protocol" in fields:
                message = "start names the driver, so remove the keys driver and protocol"
                raise _Mistake(("embedded-processes",), message)
            fields["driver"] = EMBEDDED_DRIVER
        description = Description(file=path, actions=actions, **durations, **fields)
        _check_actions(description, wants_leader=fields.get("clients") == "leader")
        _check_placeholders(description)
    except _Mistake as e:
        key, message = e.args
        raise file.error((TABLE, *key), f"{'.'.join((TABLE, *key))}: {message}") from None
    return description


def driver_of(file: TomlFile) -> str | None:
    """Return the top-level key `driver`, with `{here}` expanded. Raises `UsageError`."""
    command = file.content.get("driver")
    if isinstance(command, str) and "{here}" in command:
        try:
            argv = shlex.split(command)
        except ValueError as e:
            raise file.error(("driver",), f"driver: {e}") from e
        return shlex.join(each.replace("{here}", str(file.path.parent)) for each in argv)
    return command if isinstance(command, str) else None


# --- values


def _read_table(
    key: KeyPath, table: Mapping[str, Any], readers: Mapping[str, Reader]
) -> dict[str, Any]:
    """Return the converted values of a table by field name."""
    for name in table:
        if name not in readers:
            advice = "" if key else "; options of the run belong above the first table"
            hint = did_you_mean(name, readers) or f"; the keys are {', '.join(readers)}{advice}"
            raise _Mistake((*key, name), f"unknown key{hint}")
    return {name.replace("-", "_"): readers[name]((*key, name), v) for name, v in table.items()}


def _text(key: KeyPath, value: Any) -> str:
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        raise _Mistake(key, "expected a string")
    if "\0" in str(value):
        raise _Mistake(key, "the text must not contain a NUL character")
    return str(value)


def _texts(key: KeyPath, value: Any) -> tuple[str, ...]:
    return tuple(_text(key, each) for each in (value if isinstance(value, list) else [value]))


def _choices(key: KeyPath, value: Any) -> tuple[str, ...]:
    if not (values := _texts(key, value)):
        raise _Mistake(key, 'expected the default value and its alternatives, as in ["no", "yes"]')
    return tuple(dict.fromkeys(values))


def _one_of(choices: Collection[str], key: KeyPath, value: Any) -> str:
    if (text := _text(key, value)) not in choices:
        raise _Mistake(key, f"expected {' or '.join(map(repr, choices))}, or omit the key")
    return text


def _promises(key: KeyPath, value: Any) -> tuple[str, ...]:
    return tuple(_one_of(PROMISES, key, each) for each in _texts(key, value))


def _file_name(key: KeyPath, value: Any) -> str:
    if not _FILE_NAME.fullmatch(text := _text(key, value)):
        raise _Mistake(key, "a name has up to 64 letters, digits, dots, dashes and underscores")
    return text


def _names(key: KeyPath, value: Any) -> tuple[str, ...]:
    """Return the names of ports or processes, which become parts of placeholders."""
    names = _texts(key, value)
    if len(set(names)) < len(names) or len(names) > MAX_NAMES:
        raise _Mistake(key, f"expected at most {MAX_NAMES} distinct names")
    for name in names:
        if not re.fullmatch(r"[a-z][a-z0-9]{0,9}", name):
            raise _Mistake(key, f"{name!r}: expected a lower-case word of up to 10 characters")
        if _RESERVED.fullmatch(name):
            raise _Mistake(key, f"the name {name!r} is predefined: remove or rename it")
    return names


def _process_count(key: KeyPath, value: Any) -> int:
    if type(value) is not int or not 1 <= value <= MAX_EMBEDDED_PROCESSES:
        raise _Mistake(key, f"expected a number from 1 to {MAX_EMBEDDED_PROCESSES}")
    return value


def _duration(key: KeyPath, value: Any) -> float:
    try:
        seconds = parse_duration_s(_text(key, value), "the value")
    except UsageError as e:
        raise _Mistake(key, str(e)) from e
    if not 0 < seconds <= 3600:
        raise _Mistake(key, 'expected a positive duration of at most an hour, such as "10s"')
    return seconds


def _command(key: KeyPath, value: Any) -> tuple[str, ...]:
    """Return a list's items, or split a string.

    Splitting precedes the expansion of placeholders, so no value can become a second argument.
    """
    argv = _texts(key, value)
    if not isinstance(value, list):
        try:
            argv = tuple(shlex.split(argv[0].replace("\\\n", " ")))
        except ValueError as e:
            raise _Mistake(key, f"{e}; you can also write the arguments as a list") from e
        if operator := next((each for each in argv if each in _SHELL_OPERATORS), None):
            raise _Mistake(
                key,
                f"commands do not run in a shell, so {operator} has no effect; use a script, or "
                "write the arguments as a list to pass it literally",
            )
    if not argv or not argv[0]:
        raise _Mistake(key, "the command is empty")
    return argv


def _compile(key: KeyPath, pattern: str) -> re.Pattern[str]:
    try:
        return re.compile(pattern)
    except (re.error, RecursionError, OverflowError) as e:
        raise _Mistake(key, f"invalid regular expression: {e}") from e


def _patterns(key: KeyPath, value: Any) -> tuple[str, ...]:
    for pattern in (patterns := _texts(key, value)):
        if _compile(key, pattern).search(""):
            raise _Mistake(key, f"{pattern!r} matches even an empty text: make it more specific")
    return patterns


def _table_of(read: Reader, key: KeyPath, value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise _Mistake(key, f"expected a table: write [{TABLE}.{key[-1]}]")
    for name, each in value.items():
        _file_name((*key, name), name)
        if isinstance(each, dict):
            raise _Mistake((*key, name), "expected a string; put a name with a dot in quotes")
    return {name: read((*key, name), each) for name, each in value.items()}


def _steps(key: KeyPath, value: Any) -> tuple[Step, ...]:
    """Return the steps of a command, a table, or a list of tables."""
    is_sequence = isinstance(value, list) and any(isinstance(each, dict) for each in value)
    return tuple(_step(key, each) for each in (value if is_sequence else [value]))


def _step(key: KeyPath, value: Any) -> Step:
    if not isinstance(value, dict):
        return Step(run=_command(key, value))
    fields = _read_table(key, value, _STEP_READERS)
    if len(fields.keys() & {"run", "send", "get", "driver"}) != 1:
        raise _Mistake(key, "a step needs exactly one of the keys run, send, get and driver")
    if not fields.get("get", "/").startswith("/"):
        raise _Mistake(key, 'get takes a path on the node, such as "/health"')
    return Step(**fields)


_STEP_READERS: Final[Mapping[str, Reader]] = {
    "run": _command,
    "send": _command,
    "driver": _command,
    "get": _text,
    "port": _text,
    "on": partial(_one_of, ("node", "leader")),
    "match": _text,
}
_READERS: Final[Mapping[str, Reader]] = {
    "name": _file_name,
    "protocol": partial(_one_of, ("redis",)),
    "consistency": _text,
    "promises": _promises,
    "clients": partial(_one_of, ("leader", "any")),
    "workloads": _texts,
    "ports": _names,
    "start": _command,
    "embedded-processes": _process_count,
    "bootstrap-arguments": _command,
    "rejoin-arguments": _command,
    "peer": _text,
    "peer-separator": _text,
    "files": partial(_table_of, _text),
    "data-dirs": _texts,
    "ignore-files": _texts,
    "variables": partial(_table_of, _text),
    "choices": partial(_table_of, _choices),
    "processes": partial(_table_of, _command),
    **dict.fromkeys(ACTIONS, _steps),
    "not-executed": _patterns,
    "crash-patterns": _patterns,
    **{name.replace("_", "-"): _duration for name in _DURATIONS},
}


# --- relations between keys


def _check_actions(description: Description, *, wants_leader: bool) -> None:
    actions = description.actions
    _names(("processes",), list(description.processes))
    if wants_leader and "leader" not in actions:
        raise _Mistake(("clients",), "also set the key leader, which identifies the leader")
    if "remove" in actions and "member" not in actions:
        raise _Mistake(("remove",), "also set the key member, which confirms a removal")
    if "remove" in actions and not actions.keys() & {"add", "join"}:
        raise _Mistake(("remove",), "also set the key add or join, to bring the node back")
    for name, steps in actions.items():
        if name in ("member", "version", "leader") and not steps[-1].match:
            raise _Mistake((name,), 'expected a pattern, as in { run = "…", match = "…" }')
        for step in steps:
            if step.port not in ("client", *description.ports):
                raise _Mistake((name,), f"the port {step.port!r} is not listed in ports")
            if step.on and name not in ("setup", "join", "remove", "add"):
                raise _Mistake((name,), "only setup, join, remove and add take the key on")


def _check_placeholders(description: Description) -> None:
    for key, template in description.process_templates():
        _check_template(description, key, template, () if key == ("peer",) else PEER_LISTS)
    for name, steps in description.actions.items():
        known = list(PEER_LISTS)
        for step in description.actions["member"] if name == "remove" else ():
            known += _groups_of("member", step)
        for step in steps:
            for template in step.templates:
                _check_template(description, (name,), template, known)
            known += _groups_of(name, step)


def _groups_of(action: str, step: Step) -> list[str]:
    return list(_compile((action,), expand(step.match, lambda _: "x")).groupindex)


def _check_template(
    description: Description, key: KeyPath, template: str, others: Collection[str]
) -> None:
    """Reject unknown placeholders. `others` are the names that only this template may use."""
    fields = ["node", "id", "dir", *port_fields(description.ports)]
    unscoped = [*fields, "here", *others]
    for name in names_in(template):
        scope, _, field = name.partition(".")
        is_process = scope in ("leader", "local", *description.processes) or _NODE.fullmatch(scope)
        if not (name in unscoped or (is_process and field in fields) or scope == "option"):
            known = [f"{scope}.{each}" for each in fields] if is_process else unscoped
            raise _Mistake(
                key,
                f"unknown placeholder {{{name}}}{did_you_mean(name, known)}; "
                f"{{{{{name}}}}} is the literal text; see docs/reference/database-reference.md",
            )
