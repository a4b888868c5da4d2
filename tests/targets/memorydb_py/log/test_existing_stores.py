"""Tests starting a log replica (AZ) on existing files: it opens them, or reports a one-line error
and leaves them unchanged.
"""

import asyncio
import zlib
from collections.abc import Callable, Mapping

import msgspec
import pytest

from targets.memorydb_py.log.store import encode
from tests.support.memorydb.old_log_formats import (
    FIRST_SEGMENT,
    FORMAT_1_FILES,
    FORMAT_2_FILES,
    meta_file,
    segment_file,
)
from tests.targets.memorydb_py.logs import AZS, Logs

# The metadata of a log replica that has lost its disk. The upgrade leaves it behind, because
# release d120ed1 erases all files in a folder without a `meta` file.
_WIPED = msgspec.msgpack.encode((1, 0, None, 0))
WIPED_META_FILE = zlib.crc32(_WIPED).to_bytes(4, "big") + _WIPED


def start_az_with_files(
    files: Mapping[str, bytes], *logs: str, create: bool = False
) -> tuple[list[str], dict[str, bytes], list[int]]:
    """Start a log replica on `files`. Return its output lines, final files and exit codes."""
    world = Logs(0)
    world.names_of_logs = logs or ("s1",)
    files_after = {}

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
        files_after.update({name: disk.read(name) for name in disk.names()})

    world.run(scenario, begin=False)
    return world.lines, files_after, [code for _, code in world.exits]


@pytest.mark.parametrize("create", [False, True])
def test_format_1_log_is_upgraded_to_the_log_s1(create: bool) -> None:
    """`--create` makes no difference, because the log already exists."""
    lines, files, exits = start_az_with_files(FORMAT_1_FILES, "s1", "s2", create=create)
    assert any("s1 log: 7 records, up to 1.6, term 5" in line for line in lines)
    assert files.keys() >= FORMAT_2_FILES.keys()
    assert FIRST_SEGMENT not in files
    assert files["meta"] == WIPED_META_FILE
    assert not exits


REFUSED: dict[str, tuple[Mapping[str, bytes], str, str]] = {
    "a later format": (
        {"s1-meta": meta_file(4, "new"), f"s1-{FIRST_SEGMENT}": b"x"},
        "s1",
        "meta has format 4, but this release reads only formats 1 to 3",
    ),
    "a later format whose fields differ": (
        {"s1-meta": meta_file(9, incarnation=-1)},
        "s1",
        "meta has format 9",
    ),
    "somebody else's meta": ({"meta": b"{}", "video": b"x"}, "s1", "or not of this program"),
    "damaged metadata of format 1": (
        FORMAT_1_FILES | {"meta": FORMAT_1_FILES["meta"][:-1]},
        "s1",
        "meta is damaged",
    ),
    "no metadata of format 1": ({FIRST_SEGMENT: segment_file(3)}, "s1", "without its meta"),
    "format 1 without its shard": (FORMAT_1_FILES, "s2", "add --shard s1"),
}


@pytest.mark.parametrize("create", [False, True])
@pytest.mark.parametrize("case", REFUSED)
def test_unreadable_store_is_refused_and_left_unchanged(case: str, create: bool) -> None:
    files, log, reason = REFUSED[case]
    lines, files_after, exits = start_az_with_files(files, log, create=create)
    assert len(lines) == 1
    assert reason in lines[0]
    assert exits == [1]
    assert files_after == files


def test_az_reports_that_its_folder_has_the_log_of_another_shard() -> None:
    lines, files_after, exits = start_az_with_files(
        {f"orders-{n}": data for n, data in FORMAT_1_FILES.items()}
    )
    assert "contains the log of orders, not of s1; use --shard orders" in lines[0]
    assert (len(lines), len(files_after), exits) == (1, 2, [1])


def test_unused_wiped_store_is_replaced_by_format_1_log() -> None:
    """Release 8f14c01 ignored format 1 files, and created an empty log next to them.

    That log is marked as wiped, as after the loss of a disk.
    """
    lines, files, exits = start_az_with_files(
        FORMAT_1_FILES | {"s1-meta": meta_file(incarnation=77, term=0)}
    )
    assert any("7 records" in line for line in lines)
    assert files.keys() == {*FORMAT_2_FILES, "meta"}
    assert (files["meta"], files[f"s1-{FIRST_SEGMENT}"]) == (
        WIPED_META_FILE,
        segment_file(7, encode),
    )
    assert not exits


@pytest.mark.parametrize(
    "store_files",
    [
        {"s1-meta": meta_file(incarnation=77, term=3)},
        {"s1-meta": meta_file(incarnation=77, term=0), "s1-damaged-meta": b"x"},
        {"s1-meta": meta_file(term=0), f"s1-{FIRST_SEGMENT}": segment_file(1)},
    ],
)
def test_used_store_takes_precedence_over_format_1_files(
    store_files: Mapping[str, bytes],
) -> None:
    """The log replica keeps the log that it has been serving, and logs how to open the old one."""
    lines, files, exits = start_az_with_files(FORMAT_1_FILES | store_files)
    assert "to open the older log, move all s1-* files out" in lines[0]
    assert files.items() >= FORMAT_1_FILES.items()
    assert files.keys() >= store_files.keys()
    assert not exits


def test_az_does_not_remove_files_of_other_logs() -> None:
    """The file names of the log `s1-b` also begin with the prefix of the log `s1`."""
    others = {f"s1-b-{name}": data for name, data in FORMAT_1_FILES.items()} | {"s1-notes": b"mine"}
    _, others, _ = start_az_with_files(others, "s1-b")  # this start converts the format
    assert len(others) == 3
    _, files, exits = start_az_with_files(others, "s1", "s1-b")
    assert files.items() >= others.items()
    assert not exits


@pytest.mark.parametrize("create", [False, True])
@pytest.mark.parametrize(("name", "missing"), [(FIRST_SEGMENT, "meta is"), ("meta", "records are")])
def test_incomplete_store_is_set_aside(name: str, missing: str, create: bool) -> None:
    """The remaining file shows that a log existed, so no new log is created.

    The log replica cannot vote.
    """
    lines, files, exits = start_az_with_files({f"s1-{name}": FORMAT_1_FILES[name]}, create=create)
    assert any(f"{missing} missing; the store is set aside" in line for line in lines)
    assert files[f"s1-damaged-{name}"] == FORMAT_1_FILES[name]
    assert any("counts as wiped, and waits" in line for line in lines)
    assert not exits


@pytest.mark.parametrize("left", [lambda data: data, lambda data: data[:9], lambda data: b""])
def test_a_store_whose_creation_was_interrupted_is_created(
    left: Callable[[bytes], bytes],
) -> None:
    lines, _, exits = start_az_with_files(
        {f"s1-{FIRST_SEGMENT}": left(segment_file(1))}, create=True
    )
    assert "s1 log: 1 records, up to 0.0, term 0" in lines[0]
    assert not exits


def test_format_number_keeps_its_position_in_the_metadata() -> None:
    """Every release must find the format number at the same position.

    Release 8f14c01 ignores the format number. Five nils at the start of the metadata keep that
    release from truncating records that it cannot decode.
    """
    _, files, _ = start_az_with_files({}, create=True)
    assert msgspec.msgpack.decode(files["s1-meta"][4:])[:6] == [None] * 5 + [3]


@pytest.mark.system
def test_empty_az_logs_once_that_it_waits_for_peers() -> None:
    """All three log replicas start without data and without `--create`."""
    logs = Logs(0, users=1)

    async def scenario(_: Logs) -> None:
        for az in AZS:
            logs.world.places[az] = logs.world.machines[f"m{az[2:]}"]
        for az in AZS:
            logs.start(az)
        await logs.user("u1", "w1")
        await asyncio.sleep(60)

    logs.run(scenario, begin=False)
    waiting_lines = [line for line in logs.lines if "waits until two" in line]
    assert sorted(line.split()[0] for line in waiting_lines) == [*AZS, "u1"]
    assert "that have the data of s1 (reached: az1, az2, az3)" in waiting_lines[-1]


@pytest.mark.system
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
