"""Supplies the inputs of a stored run, so that it can be repeated from its folder alone.

The folder may come from another machine, where the files and the binary had other paths.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.record import RunRecord
from harness.inputs.credentials import PASSWORD_VARIABLE, SIMULATED_PASSWORD
from harness.results import Run, write_whole
from harness.results.runs import OWN_FILES

SHOWN_HASH_DIGITS: Final = 12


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
    spec = record.spec
    for field, text in record.target.config_files.items():
        write_whole(folder / OWN_FILES[field], text)
        spec = replace(spec, **{field: str(folder / OWN_FILES[field])})
    spec = replace(spec, binary=binary or _original_binary(record))
    password = os.environ.get(PASSWORD_VARIABLE)
    if record.environment.simulated:
        password = SIMULATED_PASSWORD if record.password_variables else None
    return StoredInputs(replace(record, spec=spec), password)


def name_binaries(record: RunRecord) -> str:
    binaries = record.environment.binaries
    versions = {} if binaries is None else binaries.versions_by_sha256
    return " and ".join(
        f"{version} (SHA-256 {digest[:SHOWN_HASH_DIGITS]})" for digest, version in versions.items()
    )


def _original_binary(record: RunRecord) -> str | None:
    """Return the value of --binary, which may now be the path of an identical file."""
    given, binaries = record.spec.binary, record.environment.binaries
    if binaries is None or len(binaries.versions_by_sha256) != 1:
        return given
    for path in _possible_binaries(record):
        with open(path, "rb") as file:
            if hashlib.file_digest(file, "sha256").hexdigest() in binaries.versions_by_sha256:
                return given if path == shutil.which(given or record.target.binary or "") else path
    if given is None or "=" in given or shutil.which(given):
        return given
    raise UsageError(
        f"the run used {name_binaries(record)} as {given}, which this machine lacks; put that "
        "server on PATH, or pass any server to `harness replay --binary`"
    )


def _possible_binaries(record: RunRecord) -> Iterator[str]:
    given = record.spec.binary or ""
    names = dict.fromkeys(filter(None, [os.path.basename(given), record.target.binary]))
    paths = [given, *(os.path.join(each, name) for each in os.get_exec_path() for name in names)]
    return (each for each in paths if os.path.isfile(each) and os.access(each, os.R_OK | os.X_OK))
