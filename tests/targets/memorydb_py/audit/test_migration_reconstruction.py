"""Tests reconstructing slot migrations from the logs of two shards."""

from collections.abc import Sequence

import pytest

from harness.topology import slot_of
from targets.engine.python import PythonEngine
from targets.memorydb_py import entries
from targets.memorydb_py.audit.reconstruction import Replayed, changed_by_moves, replay
from targets.memorydb_py.entries import check_applied
from targets.memorydb_py.log.interface import Batch


def replay_on_new_engine(log: Sequence[Batch]) -> Replayed:
    return replay(log, PythonEngine())


def log_of(*contents: Sequence[Sequence[bytes]] | entries.ControlEntry) -> list[Batch]:
    """Return a log with one entry in each batch."""
    return [
        Batch(1, n, n, entries.encode_control(e) if isinstance(e, tuple) else entries.encode([e]))
        for n, e in enumerate(contents, 1)
    ]


def test_migration_exports_and_imports_the_same_keys() -> None:
    write, append, other_slot_write = (
        [b"INCR", b"{a}"],
        [b"APPEND", b"{a}", b"0"],
        [b"SET", b"b", b"1"],
    )
    slot = f"{slot_of(b'a')}-{slot_of(b'a')}"
    engine = PythonEngine()
    check_applied(engine.apply([write]))
    copied = engine.recreated(b"{a}")
    exported = replay_on_new_engine(
        log_of(
            [write, other_slot_write],
            entries.Export("m", "s2", slot),
            entries.Copied("m", entries.encode_commands([copied])),
            [append],
            entries.Commit("m"),
        )
    ).given

    def imported(*parts: entries.MigratedPart) -> dict[str, str]:
        received = entries.Received("m", 4, entries.encode_parts(parts))
        return replay_on_new_engine(
            log_of(entries.Import("m", "s1", 2, slot), received, entries.Own("m"))
        ).taken

    assert imported((True, [copied]), (False, [append])) == exported
    same = [b"SET", b"{a}", b"10"]  # an extra write that leaves the data unchanged
    for wrong in ([], [(False, [append])] * 2, [(False, [append]), (False, [same])]):
        assert imported((True, [copied]), *wrong)["m"] != exported["m"]


def test_flush_that_misses_importing_keys_is_reported() -> None:
    flush, begin = [[b"FLUSHALL"]], entries.Import("m", "s1", 2, "0-10")

    def reported_problems(*log) -> list[str]:
        return changed_by_moves({"s2": replay_on_new_engine(log_of(*log))})["s2"]

    assert reported_problems(begin, flush, entries.Own("m")) == [
        "s2 was flushed during slot migration m, but the migrated keys survived the flush"
    ]
    assert reported_problems(flush, begin, entries.Own("m"), flush) == []
    assert reported_problems(begin, flush, entries.Drop("m")) == []


def test_aborted_migration_exports_no_keys() -> None:
    log = log_of([[b"SET", b"a", b"1"]], entries.Export("m", "s2", "0-16383"), entries.Abort("m"))
    assert replay_on_new_engine(log).given == {"m": None}


@pytest.mark.parametrize(
    ("given", "changed"),
    [
        ({"m": "e"}, ""),
        ({"m": "f"}, "m from s1 to s2 lost, duplicated or altered writes"),
        ({"m": None}, "aborted"),
        ({}, ""),
    ],
)
def test_migrations_that_change_keys_are_reported(
    given: dict[str, str | None], changed: str
) -> None:
    """In the last case, the source's log was read before the end of the migration was logged."""
    found = changed_by_moves({"s1": Replayed(given=given), "s2": Replayed(taken={"m": "e"})})
    assert found["s1"] == []
    assert bool(found["s2"]) == bool(changed)
    assert changed in "".join(found["s2"])
