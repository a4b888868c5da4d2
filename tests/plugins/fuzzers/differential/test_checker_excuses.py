"""When a differential run without a mismatch has compared too little for a valid verdict."""

from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.plugins.fuzzers.differential.checker import CONTINUED, SUBJECTS
from harness.plugins.fuzzers.differential.events import RoundsCompared, SweepCoverage
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, table


def judge(*missing, mismatches=(), **totals):
    """Check a run that made every kind of comparison except those in `missing`."""
    run = RedisRun("differential")
    run.operation(10, "batch", [0, 1])
    for each in mismatches:
        run.event(40_000, MismatchFound(mismatch=each, at=0))
    compared = {each: 1 for each in SUBJECTS if each not in missing}
    run.event(50_000, RoundsCompared(**{"compared": compared, "occurred": {}, **totals}))
    return run.judge()


@table(
    ("missing", "check", "expected"),
    {
        name: (name, check, expected)
        for check, expected, names in [
            ("replication", UNKNOWN, ["replica"]),
            ("replication", VALID, ["reads"]),
            ("persistence", UNKNOWN, ["rdb", "aof", "aof-rewrite", "aof-preamble", "restore"]),
            ("persistence", VALID, [CONTINUED, "node-files"]),
            ("execution", UNKNOWN, ["signals"]),
            ("execution", VALID, ["blocked"]),
            ("semantics", UNKNOWN, ["replies"]),
        ]
        for name in names
    },
)
def test_only_optional_comparisons_may_be_missing(missing, check, expected):
    assert_exit_code(judge(missing), check, expected)


def sweep(tried):
    return SweepCoverage(part="1/1", total=10, planned=10, tried=tried, skipped=1)


@table(
    ("totals", "expected", "gated"),
    {
        "a complete sweep": ({"sweep": sweep(9), "requires_sweep": True}, VALID, VALID),
        "an incomplete sweep": ({"sweep": sweep(8), "requires_sweep": True}, UNKNOWN, UNKNOWN),
        "an incomplete sweep that is optional": ({"sweep": sweep(8)}, VALID, VALID),
        "a problem": ({"problems": {"replies": "timeout"}}, UNKNOWN, UNKNOWN),
        "a run that predates the check": ({"occurred": None}, VALID, UNKNOWN),
    },
)
def test_semantics_needs_all_of_its_comparisons(totals, expected, gated):
    assert_exit_code(judge(**totals), "semantics", expected, gated=gated)


def test_an_impossible_comparison_decides_only_on_request():
    results = judge("replies", omitted={"replies": "no scratch servers"})
    assert_exit_code(results, "semantics", VALID, gated=UNKNOWN)


def test_a_run_without_its_totals_is_unknown():
    assert_exit_code(RedisRun("differential").judge(), "replication", UNKNOWN)


def differs_from(reference, **fields):
    return Mismatch(comparison="replies", aspect="GET", reference=reference, **fields)


NEWER, PEER = differs_from("the model of Redis 9.0.0"), differs_from("Valkey 9.1.0")


@table(
    ("mismatches", "refused", "expected"),
    {
        "a modelled version": ([differs_from("the model of Redis 8.8.1")], [], INVALID),
        "a newer version": ([NEWER], [], UNKNOWN),
        "a second binary with equal settings": ([PEER], [], INVALID),
        "a second binary that refused a setting": ([PEER], ["loadmodule"], UNKNOWN),
        "a refused setting without a mismatch": ([], ["loadmodule"], VALID),
    },
)
def test_a_mismatch_needs_a_comparable_reference(mismatches, refused, expected):
    assert_exit_code(judge(mismatches=mismatches, refused_settings=refused), "semantics", expected)


def test_a_newer_version_does_not_excuse_a_crash():
    crash = Mismatch(comparison="replies", aspect="signal 11", failure=True)
    assert judge(mismatches=[NEWER, crash]).claims["semantics"].valid is False
