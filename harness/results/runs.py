"""The layout of `results/`: the files of a run.

<target>-<workload>-<nemesis>/<UTC time>/
    test.json       spec, seed, plan of faults, versions, environment
    history.jsonl   every operation, appended during the run
    results.json    the verdict and every check
    results.original.json  of another release's run that was checked again: its first results
    report.html     the report, a self-contained page
    logs/<node>/    the output of each process; logs/proxy.log
    results.crc     of a long run: the checksums that show whether results.json is current
    hashes.json     of a simulated run: the hashes that `harness replay` compares
    trace.log       of a simulated run with --trace: every event, in simulated seconds
    reproduction.md of a minimized run: the failure, for a reader without the harness
<target>-<workload>-<nemesis>/latest and latest: links to the newest run
"""

import contextlib
import hashlib
import os
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec

from harness.errors import HistoryError, UsageError
from harness.history.files import read_history
from harness.history.migrations.records import upgrade_run_record
from harness.history.migrations.summaries import upgrade_results
from harness.history.operations import History
from harness.history.record import Hashes, RunRecord
from harness.history.results import Results
from harness.inputs.files import MAX_DATA_BYTES, read_bounded, to_utf8
from harness.inputs.known_secrets import conceal, conceal_json, map_strings, reveal
from harness.inputs.stored_secrets import SecretHider, require_variables, restore, with_secrets
from harness.printing import display_path
from harness.spec import Spec

# The inputs that a minimized run has in its folder, by their fields of `Spec`.
OWN_FILES = {"plan": "plan.json", "config": "redis.conf", "sentinel_config": "sentinel.conf"}
# For each run that this process has recorded: the secrets of its placeholders, by variable.
_secrets_by_run: dict[Path, dict[str, str]] = {}


class Run:
    """The folder of one run, with methods that read and write its files.

    Args:
        links: The `latest` symlinks that `link_latest` points at the folder.
    """

    def __init__(self, path: Path, links: Sequence[Path] = ()) -> None:
        self.path = path
        self._links = links
        self.history = path / "history.jsonl"
        self.test = path / "test.json"
        self.results = path / "results.json"
        self.original_results = path / "results.original.json"
        self.fingerprint = path / "results.crc"
        self.report = path / "report.html"
        self.hashes = path / "hashes.json"
        self.trace = path / "trace.log"
        self.verification = path / "replay.json"
        self.reproduction = path / "reproduction.md"

    def create(self) -> None:
        """Create the folder; raises `UsageError` if that fails."""
        try:
            self.path.mkdir(parents=True)
        except OSError as e:
            raise UsageError(
                f"cannot create {self.path}: {e.strerror}; choose another folder with --results"
            ) from e

    def link_latest(self) -> None:
        """Point the `latest` links at this run. Skip a link if that fails or its name is taken."""
        for link in self._links:
            if link.exists() and not link.is_symlink():
                continue
            with contextlib.suppress(OSError):
                # Create the link under a temporary name and rename it, so that `latest` is replaced
                # atomically.
                partial = link.with_name(f".{link.name}.{os.getpid()}")
                partial.symlink_to(os.path.relpath(self.path, link.parent))
                partial.replace(link)

    def write_record(self, record: RunRecord) -> None:
        """Write test.json, with placeholders in place of secrets."""
        hider = SecretHider()
        if not self.test.exists():
            _secrets_by_run[self.path.resolve()] = {}
        hider.secrets = _secrets_by_run.get(self.path.resolve(), {})
        write_json(self.test, record.without_secrets(hider))

    @property
    def is_recorded_here(self) -> bool:
        """Whether this process has recorded the run, and so knows the secrets that it lacks."""
        return self.path.resolve() in _secrets_by_run

    def revealed(self, record: RunRecord) -> RunRecord:
        """Return the stored record with the secrets that this process has removed from it."""
        secrets = _secrets_by_run.get(self.path.resolve(), {})
        exact: RunRecord = map_strings(record, lambda text: restore(reveal(text), secrets))
        return exact

    def read_record(self) -> RunRecord:
        """Read test.json, upgrading older formats. Raises `UsageError` on failure.

        The result omits any secrets that the file holds.
        """
        return self.read_stored_record().without_secrets()

    def read_record_to_repeat(self) -> RunRecord:
        """Like `read_record`, but with the spec's secrets. A missing secret is a `UsageError`."""
        record = self.read_stored_record()
        if not record.environment.simulated:  # a simulation has its own password
            require_variables(record.password_variables)
        spec, plan = with_secrets((self._located(record), record.plan))
        return msgspec.structs.replace(record, spec=spec, plan=plan)

    def command_to_repeat(self, record: RunRecord) -> str:
        """Return the command that repeats the run from the current directory."""
        return self._located(record).command() if record.minimized else record.command

    def _located(self, record: RunRecord) -> Spec:
        """Return a spec in which the files of a minimized run have their present paths."""
        names = {field: getattr(record.spec, field) for field in OWN_FILES if record.minimized}
        paths = {field: display_path(self.path / name) for field, name in names.items() if name}
        return msgspec.structs.replace(record.spec, **paths)

    def read_stored_record(self) -> RunRecord:
        """Like `read_record`, but the secrets that this process knows change nothing."""
        data = self._read_json(self.test, dict[str, Any], "does not describe a run")
        try:
            return msgspec.convert(
                upgrade_run_record(data, self.test, self._read_history), RunRecord
            )
        except msgspec.ValidationError as e:
            raise UsageError(f"{self.test} does not describe a run: {e}") from e
        except HistoryError as e:
            raise UsageError(str(e)) from e

    def _read_history(self) -> History:
        return read_history(self.history)[0] if self.history.exists() else History()

    def write_results(self, results: Results) -> None:
        write_json(self.results, results)

    def read_results(self) -> Results:
        return self._read_results(self.results)

    def keep_original_results(self) -> None:
        """Copy results.json, unless an earlier call did. Raises `HistoryError`."""
        if self.original_results.exists() or not self.results.exists():
            return
        try:
            original = read_bounded(self.results, MAX_DATA_BYTES)
        except OSError as e:
            raise HistoryError(f"cannot read {self.results}: {e.strerror}") from e
        write_whole(self.original_results, original)

    def read_original_results(self) -> Results:
        """Read the results that the run's own release stored. Raises `UsageError`."""
        is_copied = self.original_results.exists()
        return self._read_results(self.original_results if is_copied else self.results)

    def _read_results(self, path: Path) -> Results:
        results = self._read_json(path, Results, "does not contain a verdict")
        upgrade_results(results)
        return results

    def write_hashes(self, hashes: Hashes) -> None:
        write_json(self.hashes, hashes)

    def read_hashes(self) -> Hashes:
        return self._read_json(self.hashes, Hashes, "does not contain the hashes of a run")

    def _read_json[T](self, path: Path, kind: type[T], problem: str) -> T:
        try:
            return msgspec.json.decode(to_utf8(read_bounded(path, MAX_DATA_BYTES)), type=kind)
        except FileNotFoundError as e:
            raise UsageError(f"{self.path} is not a run folder: it has no {path.name}") from e
        except OSError as e:
            raise UsageError(f"cannot read {path}: {e.strerror}") from e
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as e:
            raise UsageError(f"{path} {problem}: {e}") from e


def write_json(path: Path, data: Any) -> None:
    """Write indented JSON atomically."""
    text = msgspec.json.format(conceal_json(msgspec.json.encode(data)), indent=2)
    write_whole(path, text.decode())


def is_replaceable(path: Path) -> bool:
    """Return whether a rename may replace `path`.

    Devices and pipes may not be replaced, nor may the target of a link such as /dev/stdout, which
    other processes also write to.
    """
    shared = path.is_symlink() and str(path.absolute().parent) in ("/dev", "/dev/fd")
    return not shared and (path.is_file() or not path.exists())


def write_whole(path: Path, text: str | bytes) -> None:
    """Replace a file atomically, or append to a stream such as /dev/stdout.

    Known secrets are removed from a text. Pass bytes only for binary data.

    Raises `HistoryError` on failure, for example on a full disk.
    """
    data = conceal(text).encode() if isinstance(text, str) else text
    try:
        if is_replaceable(path):
            destination = path.resolve()  # replace the target of a symlink, not the symlink itself
            partial = destination.with_name(f"{destination.name}.partial")
            partial.write_bytes(data)
            partial.replace(destination)
        else:
            _append_to_stream(path, data)
    except OSError as e:
        raise HistoryError(f"cannot write {path}: {e.strerror}") from e


def _append_to_stream(path: Path, data: bytes) -> None:
    """Prefer the open descriptor: after `> log`, its later output would overwrite another's."""
    own = {"/dev/stdout": 1, "/dev/fd/1": 1, "/dev/stderr": 2, "/dev/fd/2": 2}.get(str(path))
    with open(own or path, "ab", closefd=own is None) as stream:
        stream.write(data)


def plan_run(root: Path, test: str) -> Run:
    """Return a new run whose folder is named after the current time. `Run.create` creates it."""
    stamp = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
    root = root.resolve()
    return Run(root / test / stamp, [root / test / "latest", root / "latest"])


def find_run(path: Path) -> Run:
    """Return the run that a folder or history file belongs to. Raises `UsageError`."""
    if path.is_file() and path.name != "history.jsonl":
        raise UsageError(
            f"{path} is not the history.jsonl of a run; pass --model, such as --model all, to "
            "check it as a standalone history file"
        )
    run = Run((path.parent if path.is_file() else path).resolve())
    if not run.test.exists():
        raise UsageError(f"{path} is not a run folder: it has no test.json")
    return run


def history_hash(path: Path) -> str:
    """Hash the bytes of a history file."""
    return hashlib.blake2b(path.read_bytes(), digest_size=16).hexdigest()
