"""Tests reconstructing slot migrations from the logs of two shards."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from targets.engine.python import PythonEngine
from targets.memorydb_py import entries
from targets.memorydb_py.audit.reconstruction import Replayed, changed_by_moves, replay
from targets.memorydb_py.entries import check
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.slots.ownership import slot_of


def replayed(log: Sequence[Batch]) -> Replayed:
    return replay(log, PythonEngine())


def log_of(*made: Sequence[Sequence[bytes]] | entries.Control) -> list[Batch]:
    """Return a log with one entry in each batch."""
    return [
        Batch(1, n, n, entries.encode_control(e) if isinstance(e, tuple) else entries.encode([e]))
        for n, e in enumerate(made, 1)
    ]


def test_migration_exports_and_imports_the_same_keys() -> None:
    write, again, elsewhere = [b"INCR", b"{a}"], [b"APPEND", b"{a}", b"0"], [b"SET", b"b", b"1"]
    slot = f"{slot_of(b'a')}-{slot_of(b'a')}"
    engine = PythonEngine()
    check(engine.apply([write]))
    copied = engine.recreated(b"{a}")
    given = replayed(
        log_of(
            [write, elsewhere], entries.Export("m", "s2", slot),
            entries.Copied("m", entries.encode_commands([copied])), [again], entries.Commit("m"),
        )
    ).given  # fmt: skip

    def taken(*parts: entries.Part) -> dict[str, str]:
        received = entries.Received("m", 4, entries.encode_parts(parts))
        return replayed(
            log_of(entries.Import("m", "s1", 2, slot), received, entries.Own("m"))
        ).taken

    assert taken((True, [copied]), (False, [again])) == given
    same = [b"SET", b"{a}", b"10"]  # an extra write that leaves the data unchanged
    for wrong in ([], [(False, [again])] * 2, [(False, [again]), (False, [same])]):
        assert taken((True, [copied]), *wrong)["m"] != given["m"]


def test_flush_that_misses_importing_keys_is_reported() -> None:
    flush, begin = [[b"FLUSHALL"]], entries.Import("m", "s1", 2, "0-10")

    def told(*log) -> list[str]:
        return changed_by_moves({"s2": replayed(log_of(*log))})["s2"]

    assert told(begin, flush, entries.Own("m")) == [
        "s2 was flushed during slot migration m, but the migrated keys survived the flush"
    ]
    assert told(flush, begin, entries.Own("m"), flush) == []
    assert told(begin, flush, entries.Drop("m")) == []


def test_aborted_migration_exports_no_keys() -> None:
    log = log_of([[b"SET", b"a", b"1"]], entries.Export("m", "s2", "0-16383"), entries.Abort("m"))
    assert replayed(log).given == {"m": None}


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
