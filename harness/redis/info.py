"""Parses replies to INFO and CLUSTER INFO."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple


class CommandCalls(NamedTuple):
    """A line of INFO commandstats. A subcommand has a name such as `config|get`."""

    name: str
    calls: int
    failed: int


def parse_info_fields(info: object) -> dict[str, str]:
    """Return the fields of a reply, which may still have its RESP header. An error has none."""
    if isinstance(info, bytes):
        info = info.decode("latin-1")
    fields = {}
    # `splitlines` would also split at some bytes of a non-ASCII path.
    for line in info.split("\n") if isinstance(info, str) else ():
        name, colon, value = line.partition(":")
        if colon and line[0] != "#":
            fields[name] = value.strip()
    return fields


def parse_subfields(value: str) -> dict[str, str]:
    """Parse the value of a field such as `db0:keys=1,expires=0`."""
    return dict(part.partition("=")[::2] for part in value.split(","))


def number_in(fields: Mapping[str, str], name: str) -> int | None:
    """Return a field's value; None unless it is a non-negative integer of at most 19 digits."""
    text = fields.get(name, "")
    return int(text) if text.isdecimal() and len(text) < 20 else None


def is_cluster_enabled(info: object) -> bool:
    return parse_info_fields(info).get("cluster_enabled") == "1"


def unique_run_id(info: object) -> str:
    """Return the run id in a reply; empty if it is missing, or a placeholder of zeros."""
    run_id = parse_info_fields(info).get("run_id", "")
    return run_id if run_id.strip("0") else ""


def key_counts(fields: Mapping[str, str]) -> dict[int, int]:
    """Return the number of keys in each listed database."""
    return {
        int(name[2:]): number_in(parse_subfields(value), "keys") or 0
        for name, value in fields.items()
        if name.startswith("db") and name[2:].isdecimal()
    }


def command_calls(fields: Mapping[str, str]) -> Iterator[CommandCalls]:
    for name, value in fields.items():
        counts = parse_subfields(value) if name.startswith("cmdstat_") else {}
        if (calls := number_in(counts, "calls")) is not None:
            failed = number_in(counts, "failed_calls") or 0  # since Redis 6.2
            yield CommandCalls(name.removeprefix("cmdstat_"), calls, failed)
