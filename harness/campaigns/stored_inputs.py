"""Supplies the inputs of a stored run, so that it can be repeated from its folder alone.

The folder may come from another machine, where the files and the binary had other paths. A file
inside the folder is executed only if the user names it.
"""

import hashlib
import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from harness.campaigns.received_folder import is_inside, received_folder
from harness.errors import UsageError
from harness.history.record import RunRecord
from harness.inputs.credentials import PASSWORD_VARIABLE, SIMULATED_PASSWORD
from harness.results import Run, write_whole
from harness.results.runs import OWN_FILES
from harness.spec import Spec

SHOWN_HASH_DIGITS: Final = 12
# The fields of a spec, besides `binary`, that can name a program, a script or a library.
PROGRAM_FIELDS: Final = {
    "options": "--option",
    "env_options": "--env-option",
    "workload_options": "--workload-option",
    "program": "--command",
    "fault_commands": "--fault-command",
    "password_command": "--password-command",
    "application": "--application",
    "driver": "--driver",
    "client_program": "--driver",
    "database": "--database",
}


class StoredInputs(NamedTuple):
    """A run's record, whose spec has its secrets and paths that exist, and the run's login."""

    record: RunRecord
    password: str | None


def restore_inputs(run: Run, folder: Path, binary: str | None = None) -> StoredInputs:
    """Write a run's configuration into `folder`, and find its server. Raises `UsageError`.

    Args:
        binary: A server to use instead of the original one.
    """
    record = run.read_record_to_repeat()
    spec, received = record.spec, received_folder(run.path)
    _refuse_programs_inside(received, spec)
    for field, text in record.target.config_files.items():
        write_whole(folder / OWN_FILES[field], text)
        spec = replace(spec, **{field: str(folder / OWN_FILES[field])})
    spec = replace(spec, binary=binary or _original_binary(record, received))
    password = os.environ.get(PASSWORD_VARIABLE)
    if record.environment.simulated:
        password = SIMULATED_PASSWORD if record.password_variables else None
    return StoredInputs(replace(record, spec=spec), password)


@contextmanager
def refusing_imports_from(run: Run) -> Iterator[None]:
    """Make the import of a module in a run's folder a `UsageError`, unless PYTHONPATH names it.

    A run names its plug-ins as `module:Class`, and the current folder is on the search path.
    """
    folder = received_folder(run.path)
    named = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    if any(is_inside(each, folder) for each in named):
        yield
        return
    guard = _ImportGuard(folder)
    sys.meta_path.insert(sys.meta_path.index(PathFinder), guard)
    try:
        yield
    finally:
        sys.meta_path.remove(guard)


class _ImportGuard(NamedTuple):
    folder: Path

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: object = None, /
    ) -> ModuleSpec | None:
        found = PathFinder.find_spec(name, path)
        if found is not None and found.origin and is_inside(found.origin, self.folder):
            raise UsageError(
                f"the module {name} is inside the run's folder, so it was not imported; if you "
                f"trust {found.origin}, add its folder to PYTHONPATH"
            )
        return found


def name_binaries(record: RunRecord) -> str:
    binaries = record.environment.binaries
    versions = {} if binaries is None else binaries.versions_by_sha256
    return " and ".join(
        f"{version} (SHA-256 {digest[:SHOWN_HASH_DIGITS]})" for digest, version in versions.items()
    )


def _refuse_programs_inside(folder: Path, spec: Spec) -> None:
    """Raise `UsageError` if a stored option other than --binary names a file in a folder."""
    here = str(Path(spec.database.file).absolute().parent) if spec.database else "."
    for field, flag in PROGRAM_FIELDS.items():
        for text in _strings(msgspec.to_builtins(getattr(spec, field))):
            paths = _paths_inside(folder, text.replace("{here}", here))
            if file := next(filter(os.path.isfile, paths), None):
                raise UsageError(
                    f"the run's {flag} names {file}, which is inside the run's folder, so nothing "
                    f"was executed; if you trust that file, repeat the run with `{spec.command()}`"
                )


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list | tuple):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _strings(each)


def _paths_inside(folder: Path, text: str) -> Iterator[str]:
    """Yield the existing paths inside a folder that a path, a list or a command line names."""
    words = [text, *re.split(r"[,=;]", text), *re.split(r"""[\s,=;&|<>()`'"]""", text)]
    for part in list(words):
        with suppress(ValueError):  # unbalanced quotes
            words += shlex.split(part)
    for word in dict.fromkeys(filter(None, [*words, *map(str.strip, words)])):
        for path in word, shutil.which(word):
            if path and os.path.exists(path) and is_inside(path, folder):
                yield path


def _original_binary(record: RunRecord, folder: Path) -> str | None:
    """Return the value of --binary, which may now be the path of an identical file.

    Raises `UsageError` if this machine lacks the server, or has it only inside `folder`.
    """
    given, binaries = record.spec.binary, record.environment.binaries
    hashes = binaries.versions_by_sha256 if binaries else {}
    default = shutil.which(given or record.target.binary or "")
    for path in _possible_binaries(record) if len(hashes) == 1 else ():
        with open(path, "rb") as file:
            is_identical = hashlib.file_digest(file, "sha256").hexdigest() in hashes
        if is_identical and not is_inside(path, folder):
            return given if path == default else path
    if inside := next(_paths_inside(folder, given or default or ""), None):
        raise UsageError(
            f"the run's server {inside} is inside the run's folder, so it was not executed; pass "
            "a server that you trust as --binary"
        )
    if len(hashes) != 1 or given is None or "=" in given or default:
        return given
    raise UsageError(
        f"the run used {name_binaries(record)} as {given}, which this machine lacks; put that "
        "server on PATH, or pass any server as --binary"
    )


def _possible_binaries(record: RunRecord) -> Iterator[str]:
    given = record.spec.binary or ""
    names = dict.fromkeys(filter(None, [os.path.basename(given), record.target.binary]))
    paths = [given, *(os.path.join(each, name) for each in os.get_exec_path() for name in names)]
    return (each for each in paths if os.path.isfile(each) and os.access(each, os.R_OK | os.X_OK))
