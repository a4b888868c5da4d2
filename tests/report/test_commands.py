"""Drawings show the commands and replies of a run, with short names for keys and clients."""

import random

import pytest

from harness.history import Op, Pair
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.redis.bindings.set import RedisSet
from harness.report.drawings.commands import CommandLabels
from harness.report.drawings.text_metrics import shortened, width
from harness.running.resolution.resolving import complete_record
from harness.spec import Spec


class OtherCommands(RedisSet):
    async def apply(self, connection, op, /):
        raise NotImplementedError


def record_of(workload: str) -> RunRecord:
    return RunRecord(
        spec=Spec(workload=workload),
        command="",
        target=TargetInfo(target="redis", version="7"),
        environment=EnvironmentInfo(environment="local"),
    )


@pytest.mark.parametrize(
    ("workload", "f", "argument", "result", "label"),
    [
        (
            "wait",
            "write",
            4,
            "WAIT reached 0 of 2 replicas",
            "SET k1 4 → OK; WAIT 1 500 → 0 of 2 replicas",
        ),
        ("wait", "write", 4, "timeout", "SET k1 4; → timeout"),
        ("register", "read", None, None, "GET k1 → nil"),
        ("register", "cas-watch", [1, 2], [1, 2, 3], "WATCH k1, GET k1 → 3; UNWATCH"),
        ("set", "add", 4, [4, True], "SADD k1 4 → 1"),
        ("set", "read", None, list(range(9)), "SMEMBERS k1 → […, 4, …, 7, 8]"),
        ("counter", "add", 2, [2, 9], "INCRBY k1 2 → 9"),
        ("lock", "release", 3, [3, False], "EVAL release k1 3 → 0"),
        ("queue", "push", 4, [4, 2], "RPUSH k1 4 → 2"),
        ("queue", "kept", None, [["the list of BLMOVE", []]], "LRANGE k1taken 0 -1 → []"),
        ("queue", "kept", None, "timeout", "LRANGE k1taken 0 -1; → timeout"),
        ("stream", "kept", None, [["a", [4]], ["b", [5]]], "XPENDING k1 → a has [4], b has [5]"),
        ("stream", "kept", None, [], "XPENDING k1 → no entry"),
        ("stream", "claim", [4, "a", None], [4, "a", True], "XCLAIM k1 a (id of 4) → [4]"),
        ("stream", "look", [4, None, None], [4, None, None], "XPENDING k1 (id of 4) → no entry"),
        ("stream", "next", None, [4], "XREAD k1 $ → [4]"),
        ("stream", "waiting", None, [7], "CLIENT LIST"),
        ("log", "append", 4, [4, 1700002], "XADD k1 * v 4 → 1700-2"),
        ("log", "append", 4, "timeout", "XADD k1 * v 4; → timeout"),
        ("log", "poll", 1700001, [[1700002, 4]], "XREAD … k1 1700-1 → [4]"),
        (
            "list-append",
            "read",
            [["r", 2, None]],
            [["r", 2, [4]]],
            "MULTI … EXEC; LRANGE k1/2 0 -1 → [4]",
        ),
        (f"{__name__}:OtherCommands", "add", 4, [4, True], ""),
    ],
)
def test_operations_are_labelled_with_commands(workload, f, argument, result, label) -> None:
    invoke = Op(0, 0, "invoke", 0, f, [1, argument])
    done = invoke.completed("ok", value=[1, result])
    if isinstance(result, str):
        done = invoke.completed("info", error=result)
    labels = CommandLabels(complete_record(record_of(workload)))
    assert "; ".join(labels.lines(Pair(invoke, done), focus=4)) == label


def test_long_lists_are_abbreviated_around_their_first_difference() -> None:
    invoke = Op(0, 0, "invoke", 0, "read", [1, None])
    lists = [*range(20)], [each for each in range(20) if each != 7]
    pairs = [Pair(invoke, invoke.completed("ok", value=[1, each])) for each in lists]
    labels = CommandLabels(complete_record(record_of("replica-reads")))
    at = labels.first_difference(pairs)
    replies = [labels.lines(pair, at=at)[0].partition("→ ")[2] for pair in pairs]
    assert replies == ["[…, 6, 7, …]", "[…, 6, 8, …]"]


def test_a_shortened_label_shows_only_whole_numbers() -> None:
    rng = random.Random(1)
    for _ in range(300):
        forms = rng.choices(["{}", "-{}", "{:,}", "{}.25", "{}-3"], k=6)
        numbers = [form.format(rng.randrange(10 ** rng.randint(1, 16))) for form in forms]
        max_px = rng.randrange(30, 400)
        label = shortened(" ".join(numbers), max_px)
        assert set(label.split()) <= {*numbers, "…"}
        assert width(label) <= max_px + 1e-6


def test_a_shortened_label_keeps_each_record_with_its_position() -> None:
    records = ["162 at 1767225607972000", "165 at 1767225608069000", "189 at 1767225609176000"]
    for max_px in range(30, 500, 5):
        parts = shortened(", ".join(records), max_px).replace("…", ",").split(",")
        assert {part.strip() for part in parts} <= {*records, ""}


def test_adjacent_ellipses_merge() -> None:
    text = "read: …, 12 at 1767225602477000, 15 at 1767225602627000, …"
    assert shortened(text, 150) == "read: …"
