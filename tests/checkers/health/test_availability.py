"""The measurement of write outages, and the limit `--max-unavailable`."""

import math
import random

import pytest

from harness.checkers.health.availability import Availability
from harness.checkers.health.available_time import low_availability_warning
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.events import Primaries, SlotsSeen, operations
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.history.values.routine_failures import LOST_RACE, NOT_SENT, WATCH_ABORT
from harness.judging.principal import summarize
from harness.topology import slot_of
from tests.support.exploration import seeds
from tests.support.history_builders import MS, Row, overlapping
from tests.support.timelines import timeline


def write(call: int, ret: int, type: str = "ok") -> Row:
    return Row("write", type, [0, call], [0, call], call, ret)


def failing(*times: int) -> list[Row]:
    return [write(at, at + 1, "fail") for at in times]


def read(call: int) -> Row:
    return Row("read", "ok", [0, None], [0, 1], call, call + 1)


@pytest.mark.parametrize(
    ("rows", "valid"),
    [
        # No write was attempted in between.
        ([write(0, 1), write(500, 501), write(900, 901)], True),
        ([write(0, 1), *failing(100, 1200), write(1300, 1301)], False),
        ([write(0, 1), *failing(100, 300), write(1300, 1301)], UNKNOWN),
        ([write(0, 1), *failing(100, 300), write(999, 1000)], True),
        # The database may have dropped only one request.
        ([write(0, 1), write(100, 5100, "info"), write(5100, 5101)], UNKNOWN),
        # Successful reads do not end a write outage.
        ([write(0, 1), *failing(100, 1200), read(500), read(900), write(1300, 1301)], False),
        # Writes never succeed again.
        ([write(0, 1), *failing(100, 300), read(500)], UNKNOWN),
        ([*failing(100, 1200), read(1500)], False),
        # A comparison that found another value was served.
        ([write(0, 1), Row("cas", "fail", [0, [1, 2]], [0, [1, 2]], 2000, 2001)], True),
        ([read(0), read(2000)], UNKNOWN),
    ],
)
def test_a_limit_is_decided_only_outside_the_bounds(rows: list[Row], valid: Valid) -> None:
    verdict = Availability(1.0, frozenset({"read"})).check(overlapping(rows))
    assert verdict.valid == valid, verdict.why
    assert verdict.judged
    assert not Availability().check(overlapping(rows)).judged


@pytest.mark.parametrize("error", [WATCH_ABORT, LOST_RACE, NOT_SENT, "deadlock detected", "OOM"])
def test_conflicts_at_a_low_rate_are_no_outage(error: str) -> None:
    failures = [each._replace(error=error) for each in failing(2000, 4000)]
    verdict = Availability(1.0).check(overlapping([write(0, 1), *failures, write(6000, 6001)]))
    assert verdict.valid is (error != "OOM")
    assert (verdict.evidence["write_available"] == 1) is verdict.valid


@pytest.mark.parametrize("error", [WATCH_ABORT, "could not serialize access", "conflict"])
@pytest.mark.parametrize(
    ("conflicts", "winners", "valid"),
    [
        (failing(*range(100, 6000, 20)), (), False),
        (failing(*range(100, 6000, 200)), range(150, 6000, 1200), True),
        ([write(100, 5900, "fail")], (), UNKNOWN),
    ],
)
def test_conflicts_without_a_winner_are_an_outage(error, conflicts, winners, valid):
    rows = [each._replace(error=error) for each in conflicts]
    rows += [write(at, at + 1) for at in (0, *winners, 6000)]
    assert Availability(1.0).check(overlapping(rows)).valid == valid


@pytest.mark.parametrize(("hung_until", "share"), [(1900, 0.45), (1001, 0.85)])
def test_reads_are_not_available_while_clients_are_blocked_before_an_outage(hung_until, share):
    failed = [write(900, hung_until, "fail"), *failing(1800, 1900)]
    rows = [
        read(0),
        read(999),
        *(each._replace(f="read", error="timeout") for each in failed),
        read(1999),
    ]
    verdict = Availability(None, frozenset({"read"})).check(overlapping(rows))
    assert verdict.evidence["read_available"] == share


def test_refusals_of_writes_count_for_compare_and_set_but_not_for_reads() -> None:
    refused = [
        each._replace(f=f, error="NOREPLICAS")
        for each in failing(100, 2000)
        for f in ("read", "cas")
    ]
    run = overlapping([write(0, 1), read(2), *refused, write(2100, 2101), read(2102)])
    verdict = Availability(1.0, frozenset({"read"})).check(run)
    assert (verdict.valid, verdict.evidence["read_available"]) == (False, 1)


def test_idle_time_after_one_failure_without_a_fault_is_available() -> None:
    run = overlapping([write(0, 1), *failing(2000), write(4000, 4001)])
    assert Availability().check(run).evidence["write_available"] == 1


@pytest.mark.parametrize(("took", "valid"), [(1010, True), (1700, False)])
def test_only_the_time_beyond_an_intended_wait_is_an_outage(took: int, valid: bool) -> None:
    run = overlapping([write(0, 1), write(100, 100 + took), write(2000, 2001)])
    assert Availability(0.5, wait_of=lambda op: 10**9).check(run).valid is valid
    run = overlapping([write(0, 1), write(100, 100 + took, "info")._replace(error="timeout")])
    assert Availability(0.5, wait_of=lambda op: 10**9).check(run).valid == UNKNOWN


def test_an_outage_that_outlasts_a_deliberate_wait_may_have_begun_in_it() -> None:
    run = overlapping([write(0, 1), write(100, 1400), write(2000, 2001)])
    assert Availability(0.5, wait_of=lambda op: 10**9).check(run).valid == UNKNOWN
    verdict = Availability(1.5, wait_of=lambda op: 10**9).check(run)
    assert (verdict.valid, verdict.evidence["deliberate_waits"]) == (True, 1)


@pytest.mark.parametrize(
    "outage", [failing(*range(100, 2000, 100)), [write(100, 2000)]], ids=["refused", "slow"]
)
@pytest.mark.parametrize("wrote", [False, None])
def test_only_a_known_write_ends_an_outage(outage: list[Row], wrote: bool | None) -> None:
    others = [write(at, at + 1)._replace(f="script") for at in range(150, 1900, 100)]
    run = overlapping([write(0, 1), *outage, *others, write(2100, 2101)])
    assert Availability(1.0, wrote=lambda op: op.f == "write" or wrote).check(run).valid is False


@pytest.mark.parametrize(("failures", "valid"), [((), UNKNOWN), ((100, 1900), False)])
def test_a_workload_that_cannot_tell_has_no_share_for_writes(failures, valid) -> None:
    run = overlapping([write(0, 1), *failing(*failures), write(2100, 2101)])
    verdict = Availability(1.0, wrote=lambda op: None).check(run)
    assert verdict.valid == valid
    assert "write_available" not in verdict.evidence


def test_longest_outage_s_includes_waits_that_are_too_short_to_list() -> None:
    run = overlapping([write(0, 1), write(100, 180), write(900, 901)])
    assert Availability(1.0).check(run).evidence["longest_outage_s"] == pytest.approx(0.08)


@pytest.mark.parametrize("limit_s", [1.0, 0.1])
def test_failed_limit_reports_write_outages_although_reads_succeeded(limit_s: float) -> None:
    writes = [write(0, 1), write(100, 1295), write(1500, 1700), write(1999, 2000)]
    run = overlapping([*writes, *map(read, range(10, 1990, 50))])
    verdict = Availability(limit_s, frozenset({"read"})).check(run)
    assert verdict.valid is False
    assert verdict.evidence["without_kept_write_s"] == 1.294
    assert verdict.evidence["write_available_without_waits"] == pytest.approx(0.402, abs=1e-3)
    assert verdict.evidence["available"] < 0.5


@pytest.mark.parametrize(
    ("ret", "why"),
    [
        (400, "available 100% for reads and 87.7% for writes"),
        (1300, "available 100% for reads and 51.2% for writes"),
    ],
)
def test_successful_reads_do_not_hide_a_write_outage(ret: int, why: str) -> None:
    writes = [write(0, 1), write(100, ret, "info"), write(ret, ret + 1)]
    run = overlapping([*writes, *map(read, range(10, 2500, 50))])
    verdict = Availability(reads=frozenset({"read"})).check(run)
    assert verdict.why.startswith(why)
    assert verdict.valid is True
    assert verdict.evidence["available"] > 0.99  # only until the next read succeeds


def test_an_idle_application_has_no_outage() -> None:
    verdict = Availability(1.0, steady=False).check(overlapping([write(0, 1), write(5000, 5001)]))
    assert (verdict.valid, verdict.evidence["write_outages"]) == (True, [])
    assert low_availability_warning(verdict) is None


def test_a_success_that_changed_nothing_does_not_end_an_outage() -> None:
    no_ops = [Row("cas", "ok", [0, 1], [0, 1], at, at + 1) for at in range(50, 3000, 200)]
    run = overlapping([write(0, 1), *failing(*range(200, 3000, 200)), *no_ops, write(3000, 3001)])
    verdict = Availability(1.0, wrote=lambda op: op.f == "write").check(run)
    assert verdict.valid is False
    assert verdict.why.startswith("the longest write outage lasted 2.599 to 3.001 s, more than")


def test_time_in_which_only_lost_writes_succeeded_is_not_available() -> None:
    run = overlapping([write(at, at) for at in range(0, 10_001, 100)])
    verdict = Availability(lost_writes=lambda run: run.pairs[20:80]).check(run)
    (headline,) = summarize({"availability": "Availability"}, {"availability": verdict})
    assert headline.text == "40% for writes, as a share of time"
    assert "kept_write_available" not in Availability().check(run).evidence


@pytest.mark.parametrize("linearizable", [True, False, UNKNOWN])
def test_only_a_linearizable_run_ends_the_doubt_about_lost_writes(linearizable) -> None:
    failover = Primaries(changes=[(0, "s1", "n1"), (1000 * MS, "s1", "n2")])
    requests = [(at / 10, at / 10, "n1" if at < 10 else "n2", None) for at in range(21)]
    verdict = Availability().check(timeline((2, failover), requests=requests))
    checks = {"availability": verdict, "linearizable": Verdict(valid=linearizable, why="")}
    (headline,) = summarize({"availability": "Availability"}, checks)
    bound = "" if linearizable is True else "at most "
    assert headline.text == f"{bound}100% for writes, as a share of time"


def test_a_shard_that_fails_is_not_hidden_by_another_one() -> None:
    rows = [
        Row("write", type, [key, i], [key, i], checker, checker + 1)
        for i, (key, type, checker) in enumerate(
            [
                ("a", "ok", 0),
                ("b", "ok", 2),
                ("a", "fail", 100),
                ("b", "ok", 700),
                ("a", "fail", 1200),
                ("b", "ok", 1400),
                ("a", "ok", 1500),
            ]
        )
    ]
    history = overlapping(rows).history
    checker = Availability(1.0, keys_of=lambda op: [op.value[0]])
    assert checker.check(Recorded(history)).valid is True
    owned = SlotsSeen(owners={"n1": f"0-{slot_of('b')}=s1 {slot_of('b') + 1}-16383=s2"})
    assert slot_of("b") < slot_of("a")
    more = operations(owned, None, len(history), history[-1].time + 1)
    verdict = checker.check(Recorded(History([*history, *more])))
    assert verdict.valid is False
    assert "the longest write outage in s2 lasted 1.099 to 1.501 s" in verdict.why


@pytest.mark.parametrize("end", ["", "4", "4000-", "4000-4001=s"])
def test_unavailability_limit_is_unknown_if_the_slot_owners_are_truncated(end: str) -> None:
    rows = [Row("write", "ok", [key, 1], [key, 1], at, at + 1) for key, at in (("a", 0), ("b", 2))]
    history = overlapping(rows).history
    owned = SlotsSeen(owners={"n1": f"0-3999=s1 {end}… (900 ranges, sha256 0a1b)"})
    assert slot_of("b") < 4000 < slot_of("a")
    more = operations(owned, None, len(history), history[-1].time + 1)
    recorded = Recorded(History([*history, *more]))
    assert Availability(1.0, keys_of=lambda op: [op.value[0]]).check(recorded).valid == "unknown"
    assert Availability(keys_of=lambda op: [op.value[0]]).check(recorded).valid is True


def test_a_shard_that_receives_no_writes_is_not_unavailable() -> None:
    """A period in which no client wrote to a shard is not an outage of that shard."""
    rows = [
        Row("write", type, [key, i], [key, i], at, at + 1)
        for i, (key, type, at) in enumerate(
            [
                ("a", "fail", 0),
                ("a", "fail", 300),
                ("b", "ok", 310),
                ("b", "ok", 5000),
                ("a", "ok", 5001),
            ]
        )
    ]
    history = overlapping(rows).history
    owned = SlotsSeen(owners={"n1": f"0-{slot_of('b')}=s1 {slot_of('b') + 1}-16383=s2"})
    more = operations(owned, None, len(history), history[-1].time + 1)
    verdict = Availability(1.0, keys_of=lambda op: [op.value[0]]).check(
        Recorded(History([*history, *more]))
    )
    assert verdict.valid is True, verdict.why
    assert verdict.evidence["longest_outage_s_by_shard"]["s2"] == 0.301
    assert verdict.evidence["longest_outage_s"] == 0.311  # until a write succeeds in shard s1


@pytest.mark.parametrize(
    ("last", "longest_s"),
    [
        ("fail", 20.0),  # no write succeeded in between, so the outage continued
        ("ok", 8.0),  # the clients may simply have been idle after the last failure
    ],
)
def test_failures_without_a_success_between_them_are_one_outage(
    last: str, longest_s: float
) -> None:
    """Clients try a shard every two seconds. The pauses must not split the outage."""
    tries = [("a", "ok", 0), *(("a", "fail", at) for at in range(2000, 11_000, 2000))]
    tries += [("b", "ok", at) for at in range(500, 22_500, 1000)]
    tries += [("a", last, 22_000), ("a", "ok", 22_001)]
    rows = [
        Row("write", type, [key, i], [key, i], at, at) for i, (key, type, at) in enumerate(tries)
    ]
    history = overlapping(rows).history
    owned = SlotsSeen(owners={"n1": f"0-{slot_of('b')}=s1 {slot_of('b') + 1}-16383=s2"})
    more = operations(owned, None, len(history), history[-1].time + 1)
    verdict = Availability(10.0, keys_of=lambda op: [op.value[0]]).check(
        Recorded(History([*history, *more]))
    )
    assert verdict.valid == (UNKNOWN if last == "ok" else False), verdict.why
    assert verdict.reasons == ((Reason.INSUFFICIENT_EVIDENCE,) if last == "ok" else ())
    assert f"in s2 lasted {longest_s:.3f} to 22.00" in verdict.why


@pytest.mark.parametrize(
    ("rows", "share"),
    [
        ([write(at, at + 1) for at in range(0, 10_000, 2000)], None),  # a low rate is no outage
        (
            [write(0, 1), write(1000, 3000, "info"), write(9000, 9001), write(10_000, 10_001)],
            "20%",
        ),
        ([write(0, 1), write(1000, 3000, "info"), write(4000, 4001), write(10_000, 10_001)], None),
        # waiting for a reply also counts as an attempt
        ([write(0, 9000), write(10_000, 10_001)], "10%"),
        ([write(0, 1), write(2, 10_000, "info")], "0%"),
    ],
)
def test_a_primary_that_is_missing_most_of_the_time_causes_a_warning(
    rows: list[Row], share: str | None
) -> None:
    warning = low_availability_warning(Availability().check(overlapping(rows)))
    assert warning is None if share is None else f"for only {share} of the time" in str(warning)


def test_missing_primary_of_a_single_shard_causes_a_warning() -> None:
    rows = [Row("write", "ok", ["b", at], ["b", at], at, at + 1) for at in range(0, 10_000, 100)]
    rows.append(Row("write", "info", ["a", 1], ["a", 1], 1000, 9999))
    history = overlapping(rows).history
    owned = SlotsSeen(owners={"n1": f"0-{slot_of('b')}=s1 {slot_of('b') + 1}-16383=s2"})
    more = operations(owned, None, len(history), history[-1].time + 1)
    verdict = Availability(keys_of=lambda op: [op.value[0]]).check(
        Recorded(History([*history, *more]))
    )
    assert verdict.evidence["write_available_by_shard"]["s2"] == pytest.approx(0.1, abs=1e-3)
    assert "in s2 for only 10% of the time" in str(low_availability_warning(verdict))


SHARD_KEYS = {"s1": "b", "s2": "c", "s3": "a"}  # in the order of their slots


def sharded_history(attempts: list[tuple[int, str, bool]]) -> Recorded:
    """Return a history of writes that take 1 ms each, given as (time in ms, shard, succeeded)."""
    rows = [
        Row("write", "ok" if ok else "fail", [SHARD_KEYS[s], at], [SHARD_KEYS[s], at], at, at + 1)
        for at, s, ok in attempts
    ]
    history = overlapping(rows).history
    owners = " ".join(f"{slot_of(key)}-{slot_of(key)}={s}" for s, key in SHARD_KEYS.items())
    seen = operations(SlotsSeen(owners={"n1": owners}), None, len(history), history[-1].time)
    return Recorded(History([*history, *seen]))


def test_consecutive_failures_in_different_shards_are_one_outage() -> None:
    failing = [(100 * i, f"s{1 + i // 70}", False) for i in range(1, 210)]
    run = sharded_history([(0, "s1", True), *failing, (21_100, "s3", True)])
    verdict = Availability(10, keys_of=lambda op: [op.value[0]]).check(run)
    assert verdict.valid is False
    assert verdict.why.startswith("the longest write outage lasted at least 20.799 s")
    assert max(verdict.evidence["longest_outage_s_by_shard"].values()) < 10
    assert {"windows", "window_count", "recoveries", "available", "by_shard"} < {*verdict.evidence}


def longest_outage_ms(attempts: list[tuple[int, str, bool]]) -> tuple[int, float]:
    """The oracle: return the longest series of failures, and the longest gap around a series."""
    at_least, at_most, served, failures = 0, 0, 0, []
    for at, _, ok in attempts:
        if ok:
            at_most = max(at_most, at + 1 - served if failures else 0)
            served, failures = at, []
        else:
            failures.append(at)
            at_least = max(at_least, at - failures[0])
    return at_least, math.inf if failures else at_most


@pytest.mark.slow
@pytest.mark.parametrize("steady", [True, False])
def test_outages_match_an_oracle_on_generated_histories(steady: bool) -> None:
    verdicts = set()
    for seed in seeds(100, 1500):
        rng = random.Random(seed)
        attempts, at, shard, down = [(0, s, True) for s in SHARD_KEYS], 0, "s1", set()
        for _ in range(60):
            at += rng.choice((2, 50, 200, 200, 700, 1500))
            shard = rng.choice([*SHARD_KEYS]) if rng.random() < 0.2 else shard
            down = {*rng.sample([*SHARD_KEYS], rng.randint(0, 3))} if rng.random() < 0.1 else down
            attempts.append((at, shard, shard not in down))
        attempts += [(at + 2, s, True) for s in SHARD_KEYS]
        scopes = [attempts, *([a for a in attempts if a[1] == s] for s in SHARD_KEYS)]
        at_least, at_most = map(max, zip(*map(longest_outage_ms, scopes), strict=True))
        checker = Availability(8, keys_of=lambda op: [op.value[0]], steady=steady)
        verdict = checker.check(sharded_history(attempts))
        at_least = max(0, at_least - 1)  # the first failure may have occurred at its reply
        assert verdict.evidence["longest_outage_at_least_s"] == at_least / 1000, seed
        assert verdict.evidence["longest_outage_at_most_s"] == at_most / 1000, seed
        assert verdict.valid is False or at_least <= 8000, seed
        assert verdict.valid is True or at_most > 8000, seed
        verdicts.add(verdict.valid)
    assert verdicts == {True, False, UNKNOWN}


def test_reads_that_a_demoted_primary_answers_do_not_hide_an_outage() -> None:
    history = overlapping(
        [write(0, 1), *map(read, range(100, 2000, 100)), write(2000, 2001)]
    ).history
    for op in history:
        if (op.f, op.type) == ("read", "ok"):
            op.role = "replica"
    windows = Availability().check(Recorded(history)).evidence["windows"]
    assert windows == [{"from": 100 * MS, "to": 2001 * MS}]


@pytest.mark.parametrize(("sent_ms", "outages"), [(500, 0), (950, 1)])
def test_a_final_timeout_is_an_outage_unless_a_later_attempt_succeeded(
    sent_ms: int, outages: int
) -> None:
    rows = [Row("write", "ok", [0, at], [0, at], at, at + 1) for at in range(0, 1000, 100)]
    rows.append(Row("write", "info", [0, 1], None, sent_ms, 5000))
    assert Availability().check(overlapping(rows)).evidence["window_count"] == outages


@pytest.mark.parametrize(
    ("error", "share"),
    [
        ("CLUSTERDOWN The cluster is down", 0.995),
        ("timeout", 0.995),
        ("MOVED 1 n2:6379", 1),
        ("ASK 1 n2:6379", 1),
        ("WATCH abort", 1),
        (None, 1),  # such as a lock that is held
    ],
)
def test_only_a_failure_of_the_service_begins_a_brief_outage(error, share):
    rows = [write(at - 1, at) for at in range(1, 2002, 20)]
    rows.append(write(1011, 1012, "fail")._replace(error=error))
    evidence = Availability().check(overlapping(rows)).evidence
    assert evidence["write_available"] == pytest.approx(share, abs=0.0002)
