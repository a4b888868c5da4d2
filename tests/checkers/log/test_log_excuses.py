"""When a log was read too little for a verdict, and what a write concern excuses."""

from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, exemptions_of, final, table

RECORDS = [[1, 11]]


def append(at, position, **fields):
    return call(at, "append", 10 + position, [10 + position, position], **fields)


def poll(at, records, **fields):
    return call(at, "poll", None, records, **fields)


def judge(steps, **options):
    return ShortRun("log", steps, **options).judge()


@table(
    "steps, expected",
    {
        "polled and read": ([append(0, 1), poll(10, RECORDS), final(RECORDS)], VALID),
        "lost": ([append(0, 1), poll(10, RECORDS), final([])], "log-record-lost"),
        "no final read": ([append(0, 1), poll(10, RECORDS)], UNKNOWN),
        "only empty polls": ([append(0, 1), poll(10, []), final(RECORDS)], UNKNOWN),
        "no acknowledged record": (
            [append(0, 1, type="info"), poll(10, RECORDS), final(RECORDS)],
            UNKNOWN,
        ),
    },
)
def test_a_verdict_needs_an_append_a_poll_and_a_final_read(steps, expected):
    assert_check(judge(steps), "log", expected)


@table(
    "outcome, options, expected",
    {
        "unconfirmed": ("info", {}, VALID),
        "acknowledged": ("ok", {}, INVALID),
        "without a write concern": ("info", {"write_concern": "none"}, INVALID),
        "on a fenced target": ("info", {"promises": ["fenced"]}, INVALID),
        "if the user requires the model": ("info", {"consistency": "linearizable"}, INVALID),
    },
)
def test_a_write_concern_excuses_the_loss_of_an_unconfirmed_record(outcome, options, expected):
    steps = [
        append(0, 1),
        append(2, 2, type=outcome),
        poll(10, [*RECORDS, [2, 12]]),
        final(RECORDS),
    ]
    results = judge(steps, **{"write_concern": "wait=1"} | options)
    assert_check(results, "log", expected)
    excused = [("write-concern", "violated", 1)] if expected == VALID else []
    assert exemptions_of(results, "log") == excused
