"""Two binaries differ in what is constant on each side, and in nothing that varies."""

import asyncio
import random
from unittest.mock import AsyncMock, Mock

import pytest

from harness.plugins.fuzzers.differential.actions import action
from harness.plugins.fuzzers.differential.binaries import SCREENINGS, Binaries
from harness.plugins.fuzzers.differential.connection import Interrupted
from harness.plugins.fuzzers.differential.differences import differences
from harness.plugins.fuzzers.differential.events import RoundsCompared
from harness.plugins.fuzzers.differential.generation.contexts import NO_TOUCH, contexts
from harness.plugins.fuzzers.differential.transcripts import (
    PAUSE,
    Transcriber,
    Transcript,
    steps_of,
)
from harness.redis.resp import NIL_ARRAY, Encoded, Error, Push, encode


def transcript(reply=1, *, aborts=False, events=(), invalidates=False, value=b"v", ttl=-1):
    messages = [Push([b"pmessage", b"*", b"__keyspace@0__:k", each]) for each in events]
    messages += [Push([b"invalidate", [b"k"]])] * invalidates
    return Transcript(
        encode(reply),
        encode(NIL_ARRAY if aborts else []),
        encode([b"type", b"string", b"ttl", ttl, b"value", value]),
        b"".join(encode(each, 3) for each in messages),
    )


def compare(expected, actual, *cases, seed=0):
    """Compare fake binaries: functions of a command's name and of an instance's own randomness."""

    def record(nodes, steps):
        return [[run(s.call[0].decode(), random.Random(own)) for s in steps] for run, own in nodes]

    async def pair(number):
        return (actual, f"{seed} a {number}"), (expected, f"{seed} b {number}")

    binaries = Binaries(pair)
    binaries._transcriber = Mock(
        pack=lambda _, cases: [step for case in cases for step in case if step.is_observed],
        record=AsyncMock(side_effect=record),
    )
    actions = [[action(line) for line in case.split(";")] for case in cases]
    try:
        found = asyncio.run(binaries.compare_cases([], actions))
    except Interrupted:  # the sweep continues without the fatal case
        found = asyncio.run(binaries.compare_cases([], actions[:-1]))
    return sorted(each.aspect for each in found), binaries.added_to(RoundsCompared())


@pytest.mark.parametrize(
    ("expected", "actual", "title"),
    [
        (1, 2, "result of GET: another value"),
        (1, b"1", "result of GET: a string instead of an integer"),
        (None, NIL_ARRAY, "result of GET: a nil array instead of nil"),
        ([1, 2], [2, 1], "result of GET: another order"),
        (Error("ERR a"), Error("WRONGTYPE b"), "result of GET: WRONGTYPE instead of ERR"),
        (1, Error("@user_script: 1"), "result of GET: an error instead of an integer"),
        (Error("ERR a"), Error("ERR bad 'x'"), "text of the error ERR bad …"),
        (b"0.1", b"0.10000000000000001", "notation of numbers"),
        (b"%d" % 2**60, b"%d" % (2**60 + 1), "result of GET: another value"),
        ([1], Encoded(b"*2\r\n:1\r\n"), "result of GET: an unfinished reply instead of an array"),
        (1, Encoded(b":1\r\n:1\r\n"), "result of GET: an extra reply instead of an integer"),
    ],
)
def test_every_part_of_a_reply_counts(expected, actual, title) -> None:
    one, other = (lambda *_: transcript(expected)), (lambda *_: transcript(actual))
    assert compare(one, other, "GET k")[0] == [title]
    assert compare(other, other, "GET k")[0] == []


@pytest.mark.parametrize(
    ("effect", "title"),
    [
        ({"aborts": True}, "WATCH after LTRIM"),
        ({"invalidates": True}, "invalidations after LTRIM"),
        ({"events": [b"ltrim"]}, "notification ltrim after LTRIM"),
        ({"ttl": 5, "aborts": True}, "ttl after LTRIM"),
    ],
)
def test_effects_count_although_the_replies_agree(effect, title) -> None:
    found, _ = compare(lambda *_: transcript(), lambda *_: transcript(**effect), "LTRIM k 0 -1")
    assert found == [title]


def shuffled_hash(rng, values):
    pairs = rng.sample(list(zip((b"a", b"b"), values, strict=True)), 2)
    return [each for pair in pairs for each in pair]


@pytest.mark.parametrize(
    ("correct", "broken"),
    [
        (lambda rng: rng.choice((b"a", b"b")), lambda rng: None),
        (lambda rng: rng.sample((b"a", b"b"), 2), lambda rng: rng.sample((b"a", b"c"), 2)),
        (
            lambda rng: shuffled_hash(rng, (b"1", b"2")),
            lambda rng: shuffled_hash(rng, (b"2", b"1")),
        ),
        (lambda rng: 9000 - rng.randrange(50), lambda rng: 5000 - rng.randrange(50)),
        (lambda rng: [rng.randrange(2), 7], lambda rng: [rng.randrange(2), 8]),
    ],
    ids=["choice", "set order", "hash order", "clock", "constant beside a clock"],
)
def test_variation_is_ignored_and_hides_no_difference(correct, broken) -> None:
    one, other = (lambda _, rng: transcript(correct(rng))), (lambda _, rng: transcript(broken(rng)))
    results = [compare(one, one, "GET k", seed=seed) for seed in range(12)]
    assert not any(found for found, _ in results)
    assert any("GET" in totals.varying for _, totals in results)
    assert len(compare(one, other, "GET k")[0]) == 1


@pytest.mark.parametrize(
    "texts", [("bad '{}'", "wrong '{}'"), ("bad", "no member {}"), ("no member {}", "bad")]
)
def test_a_changed_error_is_one_finding(texts) -> None:
    def binary(text):
        return lambda name, _: transcript(Error("ERR " + text.format(name[:2])))

    found, totals = compare(*map(binary, texts), "GET k", "TTL k")
    assert totals.shared == {found[0]: ["GET", "TTL"]}
    assert len(found) == 1


def test_a_difference_that_needs_an_option_hides_no_other_option() -> None:
    cases = "SET k v NX", "SET k v NX GET", "SET k v KEEPTTL"
    found, _ = compare(lambda *_: transcript(1), lambda *_: transcript(2), *cases)
    assert found == ["result of SET: another value", "result of SET: another value (with KEEPTTL)"]


def test_a_new_field_hides_no_other_field() -> None:
    group = [b"name", b"g", b"pending", 0, b"lag"]
    one, other = transcript([*group, 0, b"new", 1]), transcript([*group, -1])
    assert compare(lambda *_: one, lambda *_: other, "XINFO GROUPS k")[0] == [
        "field new, which only one binary returns",
        "result of XINFO GROUPS: another lag",
    ]


def test_a_difference_in_the_setup_is_not_blamed_on_later_commands() -> None:
    one, other = transcript(1, value=b"a"), transcript(2, value=b"ab")
    found, _ = compare(lambda *_: one, lambda *_: other, "SET k a; STRLEN k", "SET k a; APPEND k b")
    assert found == ["value after SET"]


def test_no_read_deletes_an_expired_key_before_the_compared_command() -> None:
    steps = steps_of(action("PEXPIRE k 1", "MULTI", "GET k", "EXEC").commands, observes_all=True)
    assert [each.is_observed for each in steps] == [False, False, True]
    assert (steps[1].call, steps[2].call, steps[2].meets_expired) == (PAUSE, (b"GET", b"k"), True)


def test_a_crash_hides_no_difference_that_its_batch_has_confirmed() -> None:
    survived = iter([True] * SCREENINGS)

    def crashing(name, _):
        if name == "STRLEN" and not next(survived, False):
            raise Interrupted("planted")
        return transcript(2)

    found, _ = compare(lambda *_: transcript(1), crashing, "GET k", "STRLEN k")
    assert found == ["result of GET: another value"]


@pytest.mark.parametrize(
    ("command", "actual", "harm"),
    [
        ("LPOP k", transcript(Encoded(b"*2\r\n:1\r\n"), value=b"other"), "protocol"),
        ("LPOP k", transcript(Encoded(b":1\r\n:1\r\n")), "protocol"),
        ("LPOP k", transcript(b"raw"), "reply"),
        ("OBJECT ENCODING k", transcript(b"raw"), "form"),
    ],
)
def test_the_harm_of_a_different_reply(command, actual, harm) -> None:
    steps = steps_of(action(command).commands, observes_all=True)
    found = differences(steps, [[transcript(b"embstr")]], [[actual]])
    assert [each.harm for _, each in found] == [harm]


def test_a_signal_of_an_expired_key_is_one_finding_and_hides_no_other() -> None:
    def changed(name, _):
        return transcript(aborts=True, events=[b"keymiss"] * (name == "GET"))

    cases = [f"PEXPIRE k 1; {call}" for call in ("TYPE k", "GET k", "LTRIM k 0 1", "LTRIM j 0 1")]
    found, totals = compare(lambda *_: transcript(), changed, *cases)
    shared = "a WATCH abort for a key that has already expired"
    assert found == ["WATCH after LTRIM", shared, "notification keymiss"]
    assert totals.shared == {shared: ["GET", "LTRIM", "TYPE"]}


def test_a_key_that_only_one_binary_has_is_missing_or_extra() -> None:
    deleted = transcript()._replace(state=encode([b"type", b"none", b"ttl", -2, b"value", None]))
    one, other = (lambda *_: deleted), (lambda *_: transcript())
    assert compare(one, other, "DEL k")[0] == ["an extra key after DEL"]
    assert compare(other, one, "DEL k")[0] == ["a missing key after DEL"]


@pytest.mark.parametrize(
    ("result", "title"),
    [
        (b"*1 PUSH:1 ", "a push inside the reply instead of a push after the reply"),
        (b"PUSH*1 :1 ", "a push before the reply instead of a push after the reply"),
        (b"*1 :1 ", "pushes under CLIENT TRACKING ON"),
        (b"*1 :2 PUSH", "result of DEL: another value"),
    ],
)
def test_replies_and_pushes_in_a_mode_are_compared_separately(result, title) -> None:
    def binary(end):
        stream = b"+OK +OK +QUEUED " + end.replace(b"PUSH", b">2 $10 invalidate *1 $1 k ")
        return lambda *_: transcript(Encoded(stream.replace(b" ", b"\r\n")))

    case = "CLIENT TRACKING ON; MULTI; DEL k; EXEC"
    assert compare(binary(b"*1 :1 PUSH"), binary(result), case)[0] == [title]


@pytest.mark.parametrize(
    ("mode", "probe", "title"),
    [
        ("NO-TOUCH ON", b"idle", "idle time after GET"),
        ("TRACKING ON", Push([b"invalidate", [b"k"]]), "tracked keys"),
    ],
)
def test_the_effect_of_a_read_in_a_mode_counts(mode, probe, title) -> None:
    other = transcript()._replace(watch=encode(probe, 3))
    found, _ = compare(lambda *_: transcript(), lambda *_: other, f"CLIENT {mode}; GET k")
    assert found == [f"{title} under CLIENT {mode}"]


def test_no_probe_separates_a_call_from_its_context() -> None:
    assert (len(contexts(())), len(contexts([NO_TOUCH]))) == (22, 19)
    for context in contexts(()):
        commands = [c for each in context.around((b"INCR", b"k"), [b"k"]) for c in each]
        (step,) = (each for each in steps_of(commands, observes_all=True) if each.is_observed)
        assert (step.call, step.keys) == ((b"INCR", b"k"), [b"k"])
        assert step.opening[: len(context.mode)] == context.mode


def test_a_notification_of_all_lookups_is_one_finding() -> None:
    one, other = (lambda *_: transcript()), (lambda *_: transcript(events=[b"keymiss"]))
    found, totals = compare(one, other, "GET k", "TTL k")
    assert found == ["notification keymiss"]
    assert totals.shared == {found[0]: ["GET", "TTL"]}


def test_a_subcommand_is_no_option() -> None:
    cases = "XGROUP CREATE k g 0 ENTRIESREAD 1", "XGROUP CREATE k g 0 MKSTREAM"
    found, _ = compare(lambda *_: transcript(1), lambda *_: transcript(2), *cases)
    assert found[1] == "result of XGROUP CREATE: another value (with MKSTREAM)"


@pytest.mark.parametrize("fails", [False, True])
def test_idle_times_are_compared_only_if_their_probes_work(fails) -> None:
    async def calls(*commands):
        return [ValueError() if fails and b"OBJECT" in b"".join(each) else 1 for each in commands]

    node = Mock(writer=Mock(another=lambda: Mock(calls=calls)))
    found = asyncio.run(Transcriber.of([node]))
    assert (found.lacking, found.lacking_modes) == (["idle times"] * fails, [NO_TOUCH] * fails)


@pytest.mark.parametrize(
    ("lines", "context"),
    [
        ("GET k", ""),
        ("MULTI;GET k;EXEC", " in a transaction"),
        ("EVAL s 1 k 2 GET k", " in a script"),
    ],
)
def test_a_difference_says_how_its_call_was_sent(lines, context) -> None:
    steps = steps_of(action(*lines.split(";")).commands, observes_all=True)
    ((_, found),) = differences(steps, [[transcript()]], [[transcript(ttl=5)]])
    assert Binaries(Mock())._mismatch(found).actual.endswith(f" for GET k{context}")
