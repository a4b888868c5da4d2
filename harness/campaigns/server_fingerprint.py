"""Identifies the server of a run, so that a regression test can tell whether it has changed.

The fingerprint leaves out the harness, the seed and the schedule. A change to those can hide a
violation, but cannot fix it. As a program, this module prints the fingerprint of a run's folder.
"""

import hashlib
import json
import shlex
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NotRequired, TypedDict

from harness.campaigns.server_program import program_files, python_files
from harness.environments.plugins import executable
from harness.errors import UsageError
from harness.history.record import RunRecord
from harness.inputs.placeholders import expand
from harness.results import Run
from harness.spec import Spec

HASH_DIGITS: Final = 16
BUILT_IN_PACKAGE: Final = "targets"
# The built-in servers that are written in Python, and the code that they share.
BUILT_IN_MODELS: Final = ("targets.memorydb_py", "targets.replicated.redis_model")
SHARED_SERVER_CODE: Final = ("targets.engine", "targets.servers")


class ServerFingerprint(TypedDict):
    """The server of a run, as JSON.

    Attributes:
        sha256: The start of the hash of each binary, or of the code; empty if neither is known.
        program: The hash of the user's program, if a command names it, and of the description's
            commands and files. If two fingerprints have it, it replaces `sha256`, which may be
            the hash of an interpreter. Tests of release 0.9 lack it.
        options: The options that a fix may change. A configuration file appears as its hash.
    """

    sha256: list[str]
    program: NotRequired[str]
    options: dict[str, str]


def server_fingerprint(record: RunRecord, config_files: Mapping[str, str]) -> ServerFingerprint:
    """Return the fingerprint of a run that has just ended on this machine.

    Args:
        config_files: The text of the files of `config` and `sentinel_config`.
    """
    spec = record.spec.without_secrets()
    options = {f"option {name}": value for name, value in spec.options.items()}
    options.pop("option upgrade-to", None)  # the path of a binary may differ between machines
    options |= {"target": spec.target, "write_concern": spec.write_concern}
    options |= {"bug": spec.bug} if spec.bug else {}
    options |= {"command": spec.program} if spec.program else {}
    for field, text in config_files.items():
        lines = (line.strip() for line in text.splitlines())
        directives = (line for line in lines if line and not line.startswith("#"))
        options[field] = _hash(f"{line}\n".encode() for line in directives)
    found: ServerFingerprint = {"sha256": sorted(set(_server_hashes(record))), "options": options}
    with suppress(OSError):
        if code := _program_code(record.spec):
            found["program"] = _hash(hashlib.sha256(each).digest() for each in code)
    return found


def _program_code(spec: Spec) -> list[bytes]:
    """Return the content of the user's program and its description; empty if it is unknown."""
    if spec.addresses is not None or spec.place.given():
        return []
    if spec.program is not None:
        return [file.read_bytes() for file in program_files(shlex.split(spec.program), {})]
    if (description := spec.database) is None or not description.start:
        return []
    options = {name: values[0] for name, values in description.choices.items()} | spec.options
    constants = {f"option.{name}": value for name, value in options.items()}
    constants["here"] = str(Path(description.file).absolute().parent)

    def expanded(template: str) -> str:
        return expand(template, lambda name: constants.get(name, f"{{{name}}}"))

    program, *arguments = map(expanded, description.start)
    variables = {name: expanded(text) for name, text in description.variables.items()}
    commands = [[spec.binary or program, *arguments]]
    commands += [list(map(expanded, argv)) for argv in description.processes.values()]
    files = [file for argv in commands for file in program_files(argv, variables)]
    # A fix may be a flag or a line of a configuration file. Templates contain no machine's paths.
    preparation = [description.actions.get(name, ()) for name in ("setup", "init", "join")]
    templates = [
        *description.start[1:],
        *description.bootstrap_arguments,
        *description.rejoin_arguments,
        *description.files.values(),
        *description.variables.values(),
        *(text for argv in description.processes.values() for text in argv),
        *(text for steps in preparation for step in steps for text in step.templates if text),
    ]
    code = [file.read_bytes() for file in files]
    return [*code, *(text.encode() for text in templates)] if code else []


def _server_hashes(record: RunRecord) -> list[str]:
    if record.environment.binaries is not None:
        return [each[:HASH_DIGITS] for each in record.environment.binaries.versions_by_sha256]
    if record.spec.addresses is not None or record.spec.place.given():
        return []  # the server is on another machine, or was not started from a known file
    with suppress(OSError, ImportError, UsageError):
        if code := [file for module in _model_modules(record) for file in _source_files(module)]:
            return [_hash(file.read_bytes() for file in code)]
        return [_hash([Path(each).read_bytes()]) for each in _local_binaries(record)]
    return []


def _model_modules(record: RunRecord) -> list[str]:
    """Return the modules and packages of a server that is written in Python, if it is one."""
    module = (record.asked.classes.get("target", "") if record.asked else "").partition(":")[0]
    if model := next((each for each in BUILT_IN_MODELS if module.startswith(f"{each}.")), None):
        return [model, *SHARED_SERVER_CODE]
    if not record.environment.runs_models or not module:
        return []
    parts = module.split(".")  # a user's folder `targets` extends the built-in package
    return [".".join(parts[:2]) if parts[0] == BUILT_IN_PACKAGE else parts[0]]


def _source_files(module: str) -> list[Path]:
    if (found := find_spec(module)) is None:
        return []
    return python_files(found.submodule_search_locations or filter(None, [found.origin]))


def _local_binaries(record: RunRecord) -> Iterator[str | Path]:
    spec = record.spec
    if spec.program is not None:
        program, *arguments = shlex.split(spec.program)
        yield shutil.which(program) or program
        yield from (each for each in arguments if Path(each).is_file())
    elif spec.binary is not None and "=" in spec.binary:
        paths = (each.partition("=")[2] for each in spec.binary.split(","))
        yield from (shutil.which(each) or each for each in paths)
    else:
        start = spec.database.start[0] if spec.database and spec.database.start else None
        name = record.target.binary or start or spec.target
        yield str(executable(name).find(spec.binary))


def _hash(parts: Iterable[bytes]) -> str:
    return hashlib.sha256(b"".join(parts)).hexdigest()[:HASH_DIGITS]


def _print_fingerprint(folder: str) -> None:
    record = Run(Path(folder)).read_record()
    # Read the user's own files, since another release may store the same settings differently.
    paths = {field: getattr(record.spec, field) for field in record.target.config_files}
    files = {field: Path(path).read_text(encoding="utf-8") for field, path in paths.items()}
    json.dump(server_fingerprint(record, files), sys.stdout)


if __name__ == "__main__":
    _print_fingerprint(sys.argv[1])
