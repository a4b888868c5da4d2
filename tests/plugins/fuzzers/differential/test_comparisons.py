"""A replica is reported only for a lasting difference at the primary's position."""

import asyncio
import itertools
from types import SimpleNamespace

import pytest

from harness.plugins.fuzzers.differential.comparisons import Excuses, QuietPoint
from harness.plugins.fuzzers.differential.connection import Interrupted
from harness.plugins.fuzzers.differential.node import Position
from harness.redis.probes.state import KeyState, ServerState


def node(*values, offsets=(5,), history="a", errors=0, stored=1, type="string"):
    """Return a node that reports each value and offset in turn, and then repeats the last."""
    values, offsets = (itertools.chain(s, itertools.repeat(s[-1])) for s in (values, offsets))

    def returning(result):
        return lambda *_: asyncio.sleep(0, result())

    return SimpleNamespace(
        name="n",
        position=returning(lambda: Position(history, next(offsets))),
        state=returning(lambda: ServerState({(0, "k"): KeyState(type, next(values))}, 0)),
        increase=returning(lambda: errors),
        logged_error=returning(lambda: ""),
        info=returning(lambda: {"db0": f"keys={stored},expires=0"}),
    )


def aspects(primary, replica) -> list[str]:
    point = QuietPoint(primary, Excuses(["redis 7.0.15"], ["replica"], []), wait_s=0)
    return [each.aspect for each in asyncio.run(point.compare(replica)).mismatches]


@pytest.mark.parametrize(
    ("values", "settings", "expected"),
    [
        ("x", {}, []),
        ("yx", {}, []),
        ("y", {}, ["value"]),
        ("x", {"errors": 1}, ["failed commands"]),
        ("x", {"stored": 2}, ["stored keys"]),
        ("x", {"offsets": (6,)}, ["offset"]),
    ],
)
def test_lasting_differences_are_reported(values: str, settings: dict, expected: list) -> None:
    assert aspects(node("x"), node(*values, **settings)) == expected


def test_an_empty_collection_is_reported_although_both_have_it() -> None:
    assert aspects(node((), type="set"), node((), type="set")) == ["no elements"]


@pytest.mark.parametrize("settings", [{"history": "b"}, {"offsets": (4,)}])
def test_another_position_proves_nothing(settings: dict) -> None:
    with pytest.raises(Interrupted, match="did not catch up"):
        aspects(node("x"), node("y", **settings))


def test_readings_during_writes_prove_nothing() -> None:
    with pytest.raises(Interrupted, match="kept changing"):
        # The replica's offset has advanced after each reading, so the primary is queried once.
        aspects(node("x", offsets=range(0, 99, 2)), node("y", offsets=range(99)))
