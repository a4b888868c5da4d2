"""Tests starting a log replica (AZ) on existing files: it opens them, or reports a one-line error
and leaves them unchanged.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable, Mapping
from typing import Any

import msgspec
import pytest

from targets.memorydb_py.log.messages import ENTRIES, MEMBERS, Base, Record
from targets.memorydb_py.log.storage.migration import FORMAT_2_HEADER
from targets.memorydb_py.log.store import encode
from tests.targets.memorydb_py.logs import AZS, Logs

FIRST_SEGMENT = f"segment-000000-{1:020}"


def meta(*more: Any, incarnation: int = 0, term: int = 5) -> bytes:
    """Return the contents of a `meta` file. `extra_fields` follow the fields of format 1."""
    body = msgspec.msgpack.encode([incarnation, term, None, int(not incarnation), Base(), *more])
    return zlib.crc32(body).to_bytes(4, "big") + body


def encode_format_2(r: Record) -> bytes:
    """Encode a record as formats 1 and 2 do."""
    header = FORMAT_2_HEADER.pack(
        0, len(r.payload), r.index, r.term, r.kind, r.epoch, r.first, r.last
    )
    rest = header[4:] + r.payload
    return zlib.crc32(rest).to_bytes(4, "big") + rest


def segment(count: int, encode: Callable[[Record], bytes] = encode_format_2) -> bytes:
    """Return the contents of a segment with the first `count` records of a log."""
    members = Record(1, 0, MEMBERS, 0, 1, 0, msgspec.msgpack.encode(dict.fromkeys(AZS, 0)))
    rest = (Record(i, 5, ENTRIES, 1, i - 1, i - 1, b"%d" % i) for i in range(2, count + 1))
    return b"".join(map(encode, (members, *rest)))


OLD = {"meta": meta(), FIRST_SEGMENT: segment(7)}
STORE = {f"s1-{name}": data for name, data in OLD.items()}
# The metadata of a wiped AZ. The upgrade leaves it behind, because release d120ed1 erases all files
# in a folder without `meta`.
_WIPED = msgspec.msgpack.encode((1, 0, None, 0))
KEPT_OUT = zlib.crc32(_WIPED).to_bytes(4, "big") + _WIPED


def start_az_with_files(
    files: Mapping[str, bytes], *logs: str, create: bool = False
) -> tuple[list[str], dict[str, bytes], list[int]]:
    """Start an AZ on a disk with `files`. Return its log lines, final files and exit codes."""
    world = Logs(0)
    world.names_of_logs = logs or ("s1",)
    then = {}

    async def scenario(_: Logs) -> None:
        for az in AZS:
            world.world.places[az] = world.world.machines[f"m{az[2:]}"]
        disk = world.world.disk("az1")
        for name, data in files.items():
            disk.append(name, data)
            await disk.fsync(name)
        await disk.fsync_dir()
        world.start("az1", create=create)
        await asyncio.sleep(0.05)
        then.update({name: disk.read(name) for name in disk.names()})

    world.run(scenario, begin=False)
    return world.lines, then, [code for _, code in world.exits]


@pytest.mark.parametrize("create", [False, True])
def test_a_log_of_format_1_becomes_the_first_one(create: bool) -> None:
    """`--create` makes no difference, because the log already exists."""
    lines, files, exits = start_az_with_files(OLD, "s1", "s2", create=create)
    assert any("s1 log: 7 records, up to 1.6, term 5" in line for line in lines)
    assert files.keys() >= STORE.keys()
    assert FIRST_SEGMENT not in files
    assert files["meta"] == KEPT_OUT
    assert not exits


REFUSED: dict[str, tuple[Mapping[str, bytes], str, str]] = {
    "a later format": ({"s1-meta": meta(4, "new"), f"s1-{FIRST_SEGMENT}": b"x"}, "s1",
                       "meta has format 4, but this release reads only formats 1 to 3"),
    "a later format whose fields differ": ({"s1-meta": meta(9, incarnation=-1)}, "s1",
                                           "meta has format 9"),
    "somebody else's meta": ({"meta": b"{}", "video": b"x"}, "s1", "or not of this program"),
    "damaged metadata of format 1": (OLD | {"meta": OLD["meta"][:-1]}, "s1", "meta is damaged"),
    "no metadata of format 1": ({FIRST_SEGMENT: segment(3)}, "s1", "without its meta"),
    "format 1 without its shard": (OLD, "s2", "add --shard s1"),
}  # fmt: skip


@pytest.mark.parametrize("create", [False, True])
@pytest.mark.parametrize("case", REFUSED)
def test_unreadable_store_is_refused_and_left_unchanged(case: str, create: bool) -> None:
    files, log, reason = REFUSED[case]
    lines, then, exits = start_az_with_files(files, log, create=create)
    assert len(lines) == 1
    assert reason in lines[0]
    assert exits == [1]
    assert then == files


def test_an_az_whose_logs_have_other_names_says_so() -> None:
    lines, then, exits = start_az_with_files({f"orders-{n}": data for n, data in OLD.items()})
    assert "contains the log of orders, not of s1; use --shard orders" in lines[0]
    assert (len(lines), len(then), exits) == (1, 2, [1])


def test_unused_wiped_store_is_replaced_by_format_1_log() -> None:
    """Release 8f14c01 ignored format 1 files, and created an empty wiped store next to them."""
    lines, files, exits = start_az_with_files(OLD | {"s1-meta": meta(incarnation=77, term=0)})
    assert any("7 records" in line for line in lines)
    assert files.keys() == {*STORE, "meta"}
    assert (files["meta"], files[f"s1-{FIRST_SEGMENT}"]) == (KEPT_OUT, segment(7, encode))
    assert not exits


@pytest.mark.parametrize(
    "beside",
    [{"s1-meta": meta(incarnation=77, term=3)},
     {"s1-meta": meta(incarnation=77, term=0), "s1-damaged-meta": b"x"},
     {"s1-meta": meta(term=0), f"s1-{FIRST_SEGMENT}": segment(1)}],
)  # fmt: skip
def test_another_log_beside_format_1_is_opened_and_the_older_one_named(
    beside: Mapping[str, bytes],
) -> None:
    """The AZ keeps the store that it has been serving, and logs how to open the older log."""
    lines, files, exits = start_az_with_files(OLD | beside)
    assert "to open the older log, move all s1-* files out" in lines[0]
    assert files.items() >= OLD.items()
    assert files.keys() >= beside.keys()
    assert not exits


def test_an_az_removes_no_files_of_others() -> None:
    """The file names of the log `s1-b` also begin with the prefix of the log `s1`."""
    others = {f"s1-b-{name}": data for name, data in OLD.items()} | {"s1-notes": b"mine"}
    _, others, _ = start_az_with_files(others, "s1-b")  # this start converts the format
    assert len(others) == 3
    _, files, exits = start_az_with_files(others, "s1", "s1-b")
    assert files.items() >= others.items()
    assert not exits


@pytest.mark.parametrize("create", [False, True])
@pytest.mark.parametrize(("name", "missing"), [(FIRST_SEGMENT, "meta is"), ("meta", "records are")])
def test_half_a_store_is_set_aside(name: str, missing: str, create: bool) -> None:
    """The remaining file shows that a log existed, so no new log is created and the AZ cannot
    vote."""
    lines, files, exits = start_az_with_files({f"s1-{name}": OLD[name]}, create=create)
    assert any(f"{missing} missing; the store is set aside" in line for line in lines)
    assert files[f"s1-damaged-{name}"] == OLD[name]
    assert any("counts as wiped, and waits" in line for line in lines)
    assert not exits


@pytest.mark.parametrize("left", [lambda data: data, lambda data: data[:9], lambda data: b""])
def test_a_store_whose_creation_was_interrupted_is_created(
    left: Callable[[bytes], bytes],
) -> None:
    lines, _, exits = start_az_with_files({f"s1-{FIRST_SEGMENT}": left(segment(1))}, create=True)
    assert "s1 log: 1 records, up to 0.0, term 0" in lines[0]
    assert not exits


def test_metadata_keep_their_format_at_the_same_place() -> None:
    """Every release must find the format number at the same position.

    Release 8f14c01 ignores the format number. The leading nils keep it from truncating records that
    it cannot decode.
    """
    _, files, _ = start_az_with_files({}, create=True)
    assert msgspec.msgpack.decode(files["s1-meta"][4:])[:6] == [None] * 5 + [3]


def test_empty_az_logs_once_that_it_waits_for_peers() -> None:
    """All three AZs start without data and without `--create`."""
    logs = Logs(0, users=1)

    async def scenario(_: Logs) -> None:
        for az in AZS:
            logs.world.places[az] = logs.world.machines[f"m{az[2:]}"]
        for az in AZS:
            logs.start(az)
        await logs.user("u1", "w1")
        await asyncio.sleep(60)

    logs.run(scenario, begin=False)
    said = [line for line in logs.lines if "waits until two" in line]
    assert sorted(line.split()[0] for line in said) == [*AZS, "u1"]
    assert "that have the data of s1 (reached: az1, az2, az3)" in said[-1]


def test_disk_failure_on_open_exits_with_one_line_error() -> None:
    logs = Logs(0)

    async def scenario(_: Logs) -> None:
        await asyncio.sleep(1)
        logs.world.kill(logs.azs["az1"])
        logs.world.disk("az1").failing_fsyncs = 1
        logs.start("az1")
        await asyncio.sleep(1)

    logs.run(scenario)
    assert logs.exits == [("az1", 1)]
    reason = "log: can't open the disk: Input/output error: s1-segment"
    assert [line for line in logs.lines if reason in line and "Traceback" not in line]
