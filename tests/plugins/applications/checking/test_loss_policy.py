"""Tests `--write-concern`, `--may-lose`, `--must-keep` and `--max-loss` on recorded failovers."""

import random
from collections import Counter, defaultdict
from dataclasses import dataclass

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.history.events import NodeRole
from tests.plugins.applications.checking.failover_recording import NEW, OLD, OTHER_OLD, Failover
from tests.plugins.applications.recording.recording_builder import bulk
from tests.support.application.probed_tape import WITH_AND_WITHOUT_POSITIONS
from tests.support.exploration import seeds

pytestmark = WITH_AND_WITHOUT_POSITIONS

WAIT = {"write_concern": "wait=2"}
CACHE = {"may_lose": ("cache:*",)}


@pytest.fixture
def run(tmp_path, measured):
    failover = Failover(tmp_path / "traffic.bin", measured=measured)
    failover.start()
    return failover


def validity(verdicts):
    return [verdicts[name].valid for name in ("kept-writes", "linearizable", "judged-keys")]


def is_invalid_or_lacks_positions(verdict, run):
    """Without positions, a reply that does not fit may only show that a fork was guessed wrong."""
    if verdict.valid == UNKNOWN and not run.tape.measured:
        return "in flight" not in verdict.why
    return verdict.valid is False


@pytest.mark.parametrize("options", [{}, WAIT, CACHE, {"max_loss_s": 60}])
def test_requested_linearizability_excuses_no_lost_write(run, options):
    run.send("SET cache:1 page")
    run.wait(1)
    run.promote()
    run.send("GET cache:1", NEW)
    verdict = run.check(**options)["linearizable"]
    assert (verdict.valid, verdict.as_required().valid) == (True, False)


@pytest.mark.parametrize("fenced", [False, True])
def test_max_loss_excuses_no_anomaly_if_the_target_promises_linearizability(run, fenced):
    run.send("SET cache:1 page")
    run.promote()
    run.send("GET cache:1", NEW)
    run.send("SET other 1", NEW)
    verdicts = run.check(max_loss_s=60, fenced=fenced)
    assert (verdicts["kept-writes"].valid, verdicts["linearizable"].valid) == (True, not fenced)


def test_a_loss_that_no_reply_shows_does_not_refute_linearizability(run):
    run.send("SET cache:1 page")
    run.promote()
    run.send("SET cache:1 newer", NEW)
    valid = run.check()["linearizable"].as_required().valid
    assert valid == (UNKNOWN if run.tape.measured else True)


def test_a_failover_without_loss_meets_requested_linearizability(run):
    run.promote()
    assert run.check()["linearizable"].as_required().valid is True


# --- write concern


@pytest.mark.parametrize(
    ("options", "valid"), [(WAIT, True), ({}, False), ({**WAIT, "fenced": True}, False)]
)
def test_only_a_write_concern_tolerates_a_write_whose_wait_fell_short(run, options, valid):
    run.send("SET order:1 paid")
    run.wait(1)
    run.send("GET order:1", OTHER_OLD)
    run.promote()
    verdicts = run.check(**options)
    assert validity(verdicts) == [valid, True, True]
    evidence = verdicts["kept-writes"].evidence
    assert evidence.get("lost_unconfirmed", 0) == valid
    assert ("has no effect" in str(evidence.get("warnings"))) == ("fenced" in options)


def test_a_write_without_a_wait_is_not_tolerated_and_is_reported(run):
    run.send("SET order:1 paid")
    run.wait(0, connection=OTHER_OLD)
    run.promote()
    verdict = run.check(**WAIT)["kept-writes"]
    assert verdict.valid is False
    assert "no WAIT followed 1 of the lost writes" in verdict.why
    assert "no WAIT followed 1 write on the same connection" in verdict.evidence["warnings"][0]


def test_a_write_concern_has_no_effect_on_a_driver(tmp_path, measured):
    run = Failover(tmp_path / "traffic.bin", measured=measured)
    run.partition()
    run.send("SET order:1 paid")
    run.promote()
    verdict = run.check(driver="redis-py", **WAIT)["kept-writes"]
    assert verdict.valid is False
    assert "has no effect with --driver" in verdict.evidence["warnings"][0]


def test_writes_that_may_be_lost_need_no_wait(run):
    run.send("SET cache:1 page")
    run.promote()
    assert "warnings" not in run.check(**WAIT, **CACHE)["kept-writes"].evidence


def test_an_unconfirmed_write_does_not_hide_the_confirmed_write_that_it_replaced(run):
    run.send("SET order:1 paid")
    run.wait(2)
    run.send("SET order:1 shipped")
    run.wait(0)
    run.promote()
    verdict = run.check(**WAIT)["kept-writes"]
    assert verdict.valid is False
    assert "SET order:1 paid was acknowledged" in verdict.why
    assert verdict.evidence["lost_unconfirmed"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("delivered", [True, False])
@pytest.mark.parametrize("command", ["SET order:1 paid", "SADD order:1 paid", "DEL order:0"])
@pytest.mark.parametrize("options", [{**WAIT, "must_keep": ("order:*",)}, {"max_loss_s": 5}])
def test_a_confirmed_retry_is_lost_although_it_changed_nothing(run, command, delivered, options):
    run.send(command, OTHER_OLD, delivered=delivered)
    run.tape.request("WAIT 2 100", OTHER_OLD)
    run.tape.close(OTHER_OLD)
    run.send(command)
    run.wait(2)
    run.sleep(30)
    run.promote()
    run.send("EXISTS order:1", NEW)
    assert run.check(**options)["kept-writes"].valid is False


@pytest.mark.parametrize(("limit_s", "valid"), [(0, False), (5, False), (40, True)])
def test_the_limit_applies_to_an_undelivered_write_that_a_read_saw(run, limit_s, valid):
    run.send("SET order:1 paid", OTHER_OLD, delivered=False)
    run.tape.close(OTHER_OLD)
    run.send("GET order:1")
    run.sleep(30)
    run.promote()
    verdict = run.check(max_loss_s=limit_s)["linearizable"]
    assert verdict.valid is True if valid else is_invalid_or_lacks_positions(verdict, run)


def test_a_wait_that_falls_short_does_not_cover_much_earlier_writes(run):
    run.send("SET order:1 paid")
    run.sleep(1)
    run.send("SET order:2 paid")
    run.send("SET audit 2")
    run.wait(0)
    run.promote()
    verdict = run.check(**WAIT)["kept-writes"]
    assert (verdict.valid, verdict.evidence["lost_unconfirmed"]) == (False, 2)
    assert "no WAIT followed 1 write" in verdict.evidence["warnings"][0]


def test_a_run_in_which_every_wait_fell_short_is_unknown(tmp_path, measured):
    run = Failover(tmp_path / "traffic.bin", measured=measured)
    run.send("SET order:1 paid")
    run.wait(1)
    run.promote()
    verdict = run.check(**WAIT)["kept-writes"]
    assert verdict.valid == UNKNOWN
    assert "no WAIT met --write-concern wait=2" in verdict.why


@pytest.mark.parametrize("options", [WAIT, {"may_lose": ("order:1",)}])
@pytest.mark.parametrize("delivered", [True, False])
def test_a_read_may_see_a_write_that_may_be_lost_even_without_its_reply(run, options, delivered):
    run.tape.request("SET order:1 paid", OTHER_OLD)
    reply = run.execute("SET order:1 paid")
    run.send("GET order:1")
    if delivered:
        run.tape.reply(reply, OTHER_OLD)
        run.tape.request("WAIT 2 100", OTHER_OLD)
    else:
        run.tape.reply(reply, OTHER_OLD, delivered=False)
    run.tape.close(OTHER_OLD)
    run.promote()
    assert validity(run.check(**options)) == [True, True, True]


@pytest.mark.parametrize(
    ("reached", "field", "valid"), [(0, "written", True), (2, "written", False), (0, "old", False)]
)
def test_a_stale_read_is_tolerated_only_if_it_saw_an_unconfirmed_write(run, reached, field, valid):
    run.promote()
    run.send("HSET cart old new", NEW)
    run.send("HSET cart written 1")
    run.wait(reached)
    run.send(f"HGET cart {field}")
    run.send("HGETALL cart", NEW)
    assert run.check(**WAIT)["linearizable"].valid is valid


def test_the_number_of_keys_after_a_tolerated_loss_is_reported_as_unchecked(run):
    run.send("SET cache:1 page")
    run.promote()
    run.send("DBSIZE", NEW)
    verdicts = run.check(**CACHE)
    assert validity(verdicts) == [True, True, True]
    assert "DBSIZE" in verdicts["judged-keys"].why


# --- key patterns


@pytest.mark.parametrize(
    "write",
    [
        lambda run: run.transaction("SET cache:1 page", "SET order:1 paid"),
        lambda run: run.transaction("SET cache:1 page", "GET order:1"),
        lambda run: (run.send("MSET cache:1 page order:1 paid"), run.execute("SET cache:1 page")),
    ],
)
def test_a_write_that_uses_both_kinds_of_key_must_be_retained(run, write):
    write(run)
    run.promote()
    run.send("SET order:1 again", NEW)  # only the cache key shows the loss
    assert run.check(**CACHE)["kept-writes"].valid is False


def test_an_unobserved_script_may_have_written_any_key(run):
    script = "return redis.call('SET', KEYS[1], 'page')"
    run.tape.request(["EVAL", script, "1", "cache:1"])
    run.tape.reply(run.execute("SET cache:1 page"))
    run.promote()
    assert run.check(**CACHE)["kept-writes"].valid is False


def test_a_lost_flush_is_not_tolerated_by_a_pattern(run):
    run.send("FLUSHALL")
    run.promote()
    assert run.check(may_lose=("*",))["kept-writes"].valid is False


def test_a_tolerated_loss_does_not_hide_a_wrong_reply(run):
    run.send("SET cache:1 page")
    run.promote()
    run.tape.exchange("GET order:0", bulk(b"invented"), NEW)
    assert is_invalid_or_lacks_positions(run.check(**CACHE)["linearizable"], run)


def test_a_tolerated_loss_does_not_hide_a_read_of_a_lost_undelivered_write(run):
    run.send("SET cache:1 page")
    run.send("SET order:1 paid", OTHER_OLD, delivered=False)
    run.tape.close(OTHER_OLD)
    run.send("GET order:1")
    run.promote()
    assert is_invalid_or_lacks_positions(run.check(**CACHE)["linearizable"], run)


@pytest.mark.parametrize(("key", "valid"), [("cache:1", True), ("order:1", UNKNOWN)])
def test_unmodelled_writes_matter_only_on_keys_that_must_be_retained(run, key, valid):
    """Only positions show that these writes are lost."""
    for _ in range(3):
        run.tape.request(f"JSON.SET {key} $ 1")
        run.tape.advance("n1")
        run.tape.reply(b"+OK\r\n")
    run.promote()
    verdicts = run.check(**CACHE)
    if run.tape.measured:
        assert validity(verdicts) == [valid is True, True, True]
        assert verdicts["kept-writes"].evidence.get("tolerated", 0) == 3 * (valid is True)
    else:
        assert validity(verdicts) == [valid, True, valid]
        assert ("3 further writes that may be lost" in verdicts["judged-keys"].why) == (
            valid is True
        )


@pytest.mark.parametrize("streamed", [False, True])
def test_a_pattern_that_matches_no_written_key_gets_a_warning(tmp_path, streamed, measured):
    run = Failover(tmp_path / "traffic.bin", measured=measured)
    for key in "a", "b", "rare:1", "c":
        run.send(f"SET {key} 1")
    run.promote()
    verdicts = run.check(streamed=streamed, may_lose=("rare", "r[a-c]r?:*"), must_keep=("x*",))
    assert streamed != any(
        "rare:1" in str(op.value) for op in run.recorded.history if op.f == "write"
    )
    assert [each.split(" matches")[0] for each in verdicts["kept-writes"].evidence["warnings"]] == [
        "--may-lose rare",
    ]


@pytest.mark.parametrize("streamed", [False, True])
@pytest.mark.parametrize(("pattern", "valid"), [("order:*", False), ("orders:*", "unknown")])
def test_a_mistyped_pattern_does_not_let_a_loss_pass(run, streamed, pattern, valid):
    run.send("SET order:1 paid")
    run.promote()
    verdict = run.check(streamed=streamed, may_lose=("*",), must_keep=(pattern,))["kept-writes"]
    assert verdict.as_required().valid == valid


# --- loss windows


@pytest.mark.parametrize(("limit_s", "valid"), [(3.5, True), (2.5, False), (0, False)])
@pytest.mark.parametrize("second_key", ["order:1", "order:2"])
def test_the_loss_window_runs_from_the_oldest_lost_write_to_the_takeover(
    run, second_key, limit_s, valid
):
    run.send("SET order:1 paid")
    run.sleep(2)
    run.send(f"SET {second_key} shipped")
    run.sleep(1)
    run.promote()
    run.roles.append(NodeRole(since=run.tape.time, node="n1", role="replica"))
    run.sleep(60)  # idle time after the demotion is not part of the window
    run.send("SET order:3 paid", NEW)
    verdict = run.check(max_loss_s=limit_s)["kept-writes"]
    assert verdict.valid is valid
    assert verdict.evidence["loss_window_s"] == pytest.approx(3, abs=0.05)


@pytest.mark.parametrize(
    ("error", "resumes", "window_s"),
    [
        (b"NOREPLICAS", False, 2),
        (b"READONLY", False, 2),
        (b"NOREPLICAS", True, 12),
        (b"NOPERM", False, 12),
    ],
)
def test_the_loss_window_ends_at_a_lasting_refusal(run, error, resumes, window_s):
    run.send("SET order:1 paid")
    run.sleep(2)
    run.tape.exchange("SET order:2 paid", b"-%s refused\r\n" % error, OLD)
    if resumes:
        run.send("SET cache:1 page")
    run.sleep(7)
    run.promote()
    run.sleep(3)
    run.send("SET order:3 paid", NEW)
    verdict = run.check(max_loss_s=5, may_lose=("cache:*",))["kept-writes"]
    assert verdict.evidence["loss_window_s"] == pytest.approx(window_s, abs=0.1)


def test_the_loss_window_includes_the_writes_of_a_stale_primary(run):
    run.send("SET order:1 paid")
    run.promote()
    run.send("SET order:2 paid", NEW)
    run.sleep(5)
    run.send("SET order:3 paid")
    verdict = run.check(max_loss_s=4)["kept-writes"]
    assert verdict.valid is False
    assert "the longest loss window is 5.0" in verdict.why


def test_the_loss_window_of_a_restart_excludes_the_downtime(run):
    run.send("SET order:1 paid")
    run.sleep(1)
    run.send("SET order:2 paid")
    run.restart()
    verdict = run.check(max_loss_s=2)["kept-writes"]
    assert (verdict.valid, verdict.evidence["tolerated"]) == (True, 2)
    assert verdict.evidence["loss_window_s"] == pytest.approx(1, abs=0.05)


def test_a_loss_without_a_known_failover_cannot_be_compared_with_the_limit(run):
    run.send("SET order:1 paid")
    run.restart()
    run.roles.clear()
    assert run.check(max_loss_s=60)["kept-writes"].valid == UNKNOWN


# --- all options together


@dataclass
class Write:
    """A write of the random application, and what the oracle knows about it."""

    keys: list[str]
    connection: int
    time: int
    is_lost: bool
    wait: str | None = None  # the result of the first WAIT after it
    is_confirmed: bool = False


def random_application(run, rng):
    """Send random writes and WAITs, with a partition at a random point; return the writes."""
    writes, steps = [], rng.randint(3, 25)
    partition_at = rng.randint(max(0, steps - 5), steps - 1)
    for step in range(steps):
        if step == partition_at:
            run.partition()
        run.sleep(rng.choice([0, 0.7]))
        connection = rng.choice([OLD, OTHER_OLD])
        names = [f"{kind}:{i}" for kind in ("cache", "order", "cart") for i in (1, 2)]
        keys = rng.sample(names, rng.choice([1, 1, 1, 2]))
        lines = [f"SET {key} {step}" for key in keys]
        if keys[1:]:
            run.transaction(*lines, *["WAIT 2 0"] * rng.randrange(2), connection=connection)
        else:
            run.send(lines[0], connection)
        writes.append(Write(keys, connection, run.tape.time, step >= partition_at))
        run.send(f"GET {keys[0]}", rng.choice([OLD, OTHER_OLD]))
        if rng.random() < 0.8:
            requested, reached = rng.choice([(2, 0)] * 6 + [(2, 1), (2, 2), (1, 1), (1, 0)])
            run.wait(reached, requested, connection)
            for each in writes:
                if each.connection == connection:
                    is_short = reached < requested and run.tape.time - each.time < 0.25e9
                    each.wait = each.wait or ("short" if is_short else "satisfied or late")
                    each.is_confirmed |= reached == 2
    return writes


def oracle(writes, promoted_at, options):
    """Return whether the options allow the loss of every lost write."""
    required = []
    for each in writes:
        kinds = {key.partition(":")[0] for key in each.keys}
        is_unconfirmed = each.wait == "short" and not each.is_confirmed
        if not each.is_lost or ("write_concern" in options and is_unconfirmed):
            continue
        if "must_keep" in options and "order" in kinds:
            return False
        if not any(kinds <= {"cache"} or p == "*" for p in options.get("may_lose", ())):
            required.append(each)
    return not required or promoted_at - required[0].time <= options.get("max_loss_s", 0) * 1e9


@pytest.mark.slow
@pytest.mark.parametrize("streamed", [False, True])
def test_the_policy_tolerates_exactly_the_writes_that_an_oracle_tolerates(
    tmp_path, streamed, measured
):
    results = []
    for seed in seeds(25, 750):
        rng, run = random.Random(seed), Failover(tmp_path / f"{seed}.bin", measured=measured)
        choices = [
            WAIT,
            rng.choice([CACHE, CACHE, {"may_lose": ("*",)}]),
            {"must_keep": ("order:*",)},
            {"max_loss_s": 1.0},
        ]
        options = {k: v for each in choices if rng.random() < 0.6 for k, v in each.items()}
        run.send("SET first 1")
        run.wait(2)
        writes = random_application(run, rng)
        run.promote()
        verdicts = run.check(streamed=streamed, **options)
        results.append(oracle(writes, run.changes[-1][0], options))
        assert validity(verdicts) == [results[-1], True, True], (seed, options, verdicts)
        evidence = verdicts["kept-writes"].evidence
        if results[-1]:
            assert evidence.get("tolerated") or evidence.get("lost_unconfirmed"), seed
        if "write_concern" in options:
            assert sum(evidence["waits"].values()) == len(writes) + 1, seed
    assert 0.2 < sum(results) / len(results) < 0.8


def test_the_losses_of_an_earlier_failover_are_counted_after_a_later_failover(run):
    for number in range(50):
        run.send(f"SET cache:{number} page")
    run.promote()
    for number in range(100):
        run.send(f"SET order:{number + 1} paid", NEW)
    run.fail_over_again()
    verdicts = run.check(**CACHE)
    assert validity(verdicts) == [True, True, True]
    assert verdicts["kept-writes"].evidence["tolerated"] == 50


def test_writes_between_a_fault_and_its_effect_are_not_lost(tmp_path, measured):
    run = Failover(tmp_path / "traffic.bin", measured=measured)
    run.send("SET first 1")
    run.faults.append(run.tape.time)
    run.sleep(1)
    run.send("SET cache:1 page")
    run.start()
    run.send("SET cache:2 page")
    run.promote()
    run.send("SET order:1 paid", NEW)
    run.fail_over_again()
    verdicts = run.check(**CACHE)
    assert validity(verdicts) == [True, True, True]
    assert verdicts["kept-writes"].evidence["tolerated"] == 1


# --- repeated values and writes that cancel out

READS = ["GET c1", "GET c2", "GET s", "SMEMBERS e", "LRANGE l 0 -1"]


def repetitive_write(rng):
    n = rng.randint(1, 2)
    return rng.choice(
        [
            f"INCR c{n}",
            f"DECR c{n}",
            f"SET s {n}",
            "DEL s",
            f"SADD e {n}",
            f"SREM e {n}",
            f"RPUSH l {n}",
            "LPOP l",
        ]
    )


def apply(data, line):
    """Return a key's value after a write. The value is a tuple, and empty if the key is absent."""
    name, _, *value = line.split()
    return {
        "INCR": lambda: (sum(data) + 1,),
        "DECR": lambda: (sum(data) - 1,),
        "SET": lambda: tuple(value),
        "DEL": lambda: (),
        "SADD": lambda: tuple(sorted({*data, *value})),
        "SREM": lambda: tuple(sorted({*data} - {*value})),
        "RPUSH": lambda: (*data, *value),
        "LPOP": lambda: data[1:],
        "REMOVE": lambda: tuple(sorted((Counter(data) - Counter(value)).elements())),
    }[name]()


def send_with_wait(run, rng, connection, reached):
    """Send a write and its WAIT. `reached=None` means that no reply reaches the application."""
    line = repetitive_write(rng)
    if reached is None:
        connection = 100 + run.tape.time // 10**6
        run.open(connection, "n1")
        run.send(line, connection, delivered=False)
        run.tape.request("WAIT 2 100", connection)
        run.tape.close(connection)
    else:
        run.send(line, connection)
        run.wait(reached, connection=connection)
    run.sleep(rng.choice([0, 0.3]))
    return line


def repetitive_history(run, rng, results_after_partition):
    """Record writes, and a fault that may begin long before the replication stops.

    Return the replicated writes, and (write, whether it was confirmed) for the others.
    """
    replicated = [send_with_wait(run, rng, OLD, 2) for _ in range(rng.randint(2, 8))]
    if rng.random() < 0.7:
        run.faults.append(run.tape.time)
    for _ in range(rng.randint(0, 4)):
        replicated.append(send_with_wait(run, rng, rng.choice([OLD, OTHER_OLD]), 2))
    run.send("SET first 1")
    run.wait(2)
    run.partition()
    lost = []
    for _ in range(rng.randint(1, 7)):
        reached = rng.choice(results_after_partition)
        # A successful WAIT would also confirm the earlier writes of its connection.
        lost.append((send_with_wait(run, rng, OLD if reached else OTHER_OLD, reached), reached))
    run.promote()
    return replicated, lost


@pytest.mark.parametrize("pop_is_confirmed", [False, True])
@pytest.mark.parametrize("counter_reads", [1, 9])  # the key with fewer operations is resolved first
def test_another_key_shows_the_loss_of_writes_that_cancel_out(
    tmp_path, measured, counter_reads, pop_is_confirmed
):
    """The list fits a cut before the pop or after the push, and the counter excludes the latter."""
    run = Failover(tmp_path / "traffic.bin", measured=measured)
    run.send("RPUSH l 1")
    run.start()
    for line, reached in ("LPOP l", 2 * pop_is_confirmed), ("INCR c", 0), ("RPUSH l 1", 0):
        run.send(line)
        run.wait(reached)
    run.promote()
    for line in ["LRANGE l 0 -1", *["GET c"] * counter_reads]:
        run.send(line, NEW)
    verdicts = run.check(**WAIT)
    assert validity(verdicts) == [True, True, True]
    assert verdicts["kept-writes"].evidence["undetermined_writes"] == 0


@pytest.mark.slow
def test_a_database_that_retains_all_confirmed_writes_is_valid(tmp_path, measured):
    for seed in seeds(25, 750):
        rng, run = random.Random(seed), Failover(tmp_path / f"{seed}.bin", measured=measured)
        history = repetitive_history(run, rng, [0, 0, 0, None])
        for _ in range(rng.randint(0, 4)):
            send_with_wait(run, rng, NEW, 2)
        for read in READS:
            run.send(read, NEW)
        *found, coverage = validity(run.check(**WAIT))
        assert found == [coverage, True], (seed, history)
        # Without positions, writes that cancel out may leave a confirmed write undetermined.
        assert coverage is True or not measured, (seed, history)


@pytest.mark.slow
def test_a_state_that_requires_the_loss_of_a_confirmed_write_is_invalid(tmp_path, measured):
    violations = 0
    # With seed 5441, the cut at the start of the fault fits the first key but not the others.
    for seed in [*seeds(60, 750), 5441]:
        rng, run = random.Random(seed), Failover(tmp_path / f"{seed}.bin", measured=measured)
        replicated, lost = repetitive_history(run, rng, [0, 0, None, 2])
        final = defaultdict(tuple)
        for line in replicated:
            final[line.split()[1]] = apply(final[line.split()[1]], line)
        # The values that result if each unconfirmed write either takes effect or does not.
        possible, on_old_primary = {}, final.copy()
        for line, is_confirmed in lost:
            key = line.split()[1]
            before = possible.get(key, {final[key]})
            # A pop removes the element that it returned. An empty pop is only a read.
            effect = f"REMOVE l {''.join(on_old_primary[key][:1])}" if "POP" in line else line
            on_old_primary[key] = apply(on_old_primary[key], line)
            possible[key] = {apply(each, effect) for each in before}
            possible[key] |= set() if is_confirmed else before
        for read in READS:
            run.send(read, NEW)
        if any(sorted(final[key]) not in map(sorted, values) for key, values in possible.items()):
            violations += 1
            assert False in validity(run.check(**WAIT)), (seed, replicated, lost)
    assert violations > 12


def test_only_acknowledged_writes_are_counted_as_lost(run):
    run.send("SET order:1 paid")
    run.send("SET order:2 paid", OTHER_OLD, delivered=False)
    run.tape.close(OTHER_OLD)
    run.promote()
    run.send("GET order:1", NEW)
    verdicts = run.check()
    assert verdicts["kept-writes"].why.startswith("1 acknowledged write")
    assert "apart from 1 lost write" in verdicts["linearizable"].why
    assert [each.count for each in verdicts["linearizable"].exemptions] == [1]
