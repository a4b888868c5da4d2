"""The summary of the clients' activity is bounded, has no values, and survives any command."""

import msgspec
import pytest

from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.activity.ledger import LEDGER_COMMANDS, MAX_QUEUES
from harness.plugins.applications.recording.activity.spans import Spans, TimeSample
from harness.redis.globs import glob_matcher
from tests.plugins.applications.checking.symptoms.scenario import (
    NOSCRIPT,
    NULL,
    ONE,
    READONLY,
    Scenario,
    every,
)
from tests.support.exploration import amount, random_for


def test_spans_stay_bounded_and_cover_everything():
    rng, spans = random_for("spans"), Spans(1, 10)
    added = [(since := rng.randrange(10**6), since + rng.randrange(50)) for _ in range(500)]
    for span in added:
        spans.add(*span)
    result = spans.sorted()
    assert len(result) <= 10
    assert all(any(a <= since and until <= b for a, b in result) for since, until in added)


def test_a_sample_of_times_keeps_its_ends():
    sample = TimeSample(1, 20)
    for time in range(5, 10_000):
        sample.add(time)
    assert (sample.times[0], sample.times[-1]) == (5, 9_999)
    assert 5 < len(sample.times) <= 20


@pytest.mark.parametrize(
    ("pattern", "channel", "matches"),
    [
        (b"a*", b"a\nb", True),
        (b"a?c", b"ac", False),
        (b"a.c", b"abc", False),
        (b"[^a-c]x", b"dx", True),
        (b"[c-a]x", b"bx", True),
        (b"[]x", b"x", False),
        (b"a\\*", b"ab", False),
        (b"a\\*", b"a*", True),
        (b"*a*b", b"bab", True),
        (b"*a" * 40 + b"b", b"a" * 200, False),
    ],
)
def test_patterns_match_as_in_redis(pattern, channel, matches):
    assert glob_matcher(pattern)(channel) is matches


@pytest.mark.slow
def test_omitted_queues_are_counted_if_they_may_have_stalled(tmp_path):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    for number in range(3 * MAX_QUEUES):
        run.call(number / 100, connection, f"LPOP q{number}", READONLY)
        if number % 2 == 0:
            run.call(number / 100 + 0.005, connection, f"RPUSH q{number} job", ONE)
    recording = run.recording()
    assert [queue.waiting for queue in recording.activity.queues] == [1] * MAX_QUEUES
    (spot,) = recording.blind_spots
    assert spot.what.startswith("250 of the application's queues exceeded a size limit")


def test_malformed_commands_are_summarized_without_their_values(tmp_path):
    rng, run = random_for("activity"), Scenario(tmp_path)
    connection = run.connect(0)
    names = [*sorted(name.decode() for name in LEDGER_COMMANDS), "PUBLISH", "EVALSHA", "FCALL"]
    for time in every(0.01, 0, amount(10)):
        words = rng.choices(["q", "1", "-1", "STREAMS", "GROUP", "9" * 30], k=rng.randrange(6))
        reply = rng.choice([NULL, ONE, READONLY, NOSCRIPT, b"-ERR secret\r\n"])
        run.call(time, connection, " ".join([rng.choice(names), *words]), reply)
    for command in ("LPOP jobs", "RPUSH q secret", "PUBLISH q secret", "EVAL secret 1 q secret"):
        run.calls(every(0.1, 100, 101), run.connect(99), command, READONLY)
    activity = run.activity()
    assert activity.queues
    assert b"secret" not in msgspec.json.encode(activity)


def test_a_sampled_recording_has_the_same_summary(tmp_path):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    run.calls(every(0.01, 0, 5), connection, "LPOP q", NULL)
    run.calls(every(0.01, 0.005, 5), connection, "SET a 1")
    # The wrong reply makes the reader pass over the recording a second time.
    run.call(6, connection, "GET a", NULL)
    check = StreamingVerifier(RecordedCommands(), 0)
    assert run.activity(check=check, commands=100_000) == run.activity()
