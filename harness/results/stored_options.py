"""The options of a stored run, in a form that can be compared across releases.

The stored options may hold secrets, so the values must never be printed.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from harness.errors import HarnessError
from harness.history.migrations.records import (
    STORED_DEFAULT_TIMEOUT,
    release_of,
    upgrade_run_record,
)
from harness.history.operations import History
from harness.history.record import RunRecord
from harness.inputs.files import MAX_DATA_BYTES, read_bounded, to_utf8
from harness.inputs.stored_secrets import PLACEHOLDER
from harness.results import Run

REDACTED = "(redacted)"
# The fields of a `Spec` that label a test, or that differ between the runs of one test.
IGNORED_FIELDS = ("variant", "seed", "world")
PATH_OPTIONS = (
    "acl_file",
    "binary",
    "config",
    "database",
    "options.include",
    "plan",
    "sentinel_config",
    "tls_ca",
    "tls_cert",
    "tls_key",
)


@dataclass(frozen=True)
class StoredOptions:
    """The options that the runs of a test have in common.

    Attributes:
        values: Each option as text, by a name such as `rate` or `options.appendonly`.
        version: The version of the harness that stored the options.
    """

    values: Mapping[str, str] = field(repr=False)
    version: str

    def matches(self, other: StoredOptions) -> bool:
        """Return whether the options are equal. A redacted secret equals any text."""
        return self.values.keys() == other.values.keys() and all(
            _fits(value, other.values[name]) or _fits(other.values[name], value)
            for name, value in self.values.items()
        )


def read_options(run: Run) -> StoredOptions | None:
    """Return a run's options, with today's names and defaults; None if they are unreadable."""
    # `Run.read_record` hides old secrets, but tests that shared a name may differ only in those.
    try:
        data = msgspec.json.decode(
            to_utf8(read_bounded(run.test, MAX_DATA_BYTES)), type=dict[str, Any]
        )
        record = msgspec.convert(upgrade_run_record(data, run.test, History), RunRecord)
    except OSError, HarnessError, msgspec.MsgspecError:
        return None
    spec = record.spec
    fields: dict[str, Any] = msgspec.to_builtins(spec)
    fields["nodes"] = spec.node_count
    fields["database"] = spec.database.file if spec.database else None
    chosen_by_seed = spec.world.drawn if spec.world else ()
    for name in (*IGNORED_FIELDS, *chosen_by_seed):
        fields.pop(name, None)
    return StoredOptions(dict(_flatten(fields)), release_of(record))


def portable(options: StoredOptions, others: Sequence[StoredOptions]) -> StoredOptions:
    """Return the options without what depends on the checkout, the release or the matrix.

    Paths become relative to the folder that they share with the same option in `others`.
    """
    values = dict(options.values)
    values.pop("hold_s", None)  # a matrix sets it, to give its tests the same schedule
    if (options.version, values.get("timeout_s")) == STORED_DEFAULT_TIMEOUT:
        del values["timeout_s"]
    for name in values.keys() & PATH_OPTIONS:
        paths = [each.values[name] for each in (options, *others) if name in each.values]
        values[name] = values[name].removeprefix(_shared_folder(paths))
    return replace(options, values=values)


def _shared_folder(paths: Sequence[str]) -> str:
    """Return the longest start of all paths that ends with a slash, or ""."""
    shared = ""
    for folder in paths[0].split("/")[:-1]:
        if not all(path.startswith(f"{shared}{folder}/") for path in paths):
            break
        shared += f"{folder}/"
    return shared


def _flatten(fields: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    for name, value in fields.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{name}.")
        elif value is not None:
            # The variable that a placeholder names does not identify its secret.
            yield prefix + name, re.sub(PLACEHOLDER, REDACTED, str(value))


def _fits(template: str, value: str) -> bool:
    """Return whether `value` is `template` with any text in place of its redacted parts."""
    pattern = ".*".join(map(re.escape, template.split(REDACTED)))
    return re.fullmatch(pattern, value, re.DOTALL) is not None
