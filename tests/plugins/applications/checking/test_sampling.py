"""Tests that each check gives the same result for a sample as for the whole recording."""

import random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.account.attempts import Attempts
from harness.account.outages import OutageFinder
from harness.checkers.scope import scope_of, untested
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.judging.selection import common_checkers
from harness.plugins.applications.checking import races
from harness.plugins.applications.checking.attempts import sent_writes
from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording import frames
from harness.plugins.applications.running.traffic import _may_sample
from harness.plugins.applications.workload import Application
from harness.redis.client import parse_concern
from harness.spec import Spec
from harness.violations.checks import CHECKS
from harness.workloads.base import WorkloadOptions
from tests.plugins.applications.checking.failover_recording import NEW, OLD, SECOND, Failover
from tests.plugins.applications.recording.recording_builder import MS, Tape
from tests.support.application.recordings import QUEUED, check_recording
from tests.support.exploration import seeds

OK, NIL, WRONGTYPE = b"+OK\r\n", b"$-1\r\n", b"-WRONGTYPE Operation against a key\r\n"


@pytest.fixture
def tape(tmp_path):
    tape = Tape(tmp_path / "traffic.bin", step=MS // 100)
    for connection, node in (1, "n1"), (2, "n1"), (3, "n2"):
        tape.open(connection, node)
        for _ in range(20):
            tape.exchange(f"SET other:{connection} 1", connection=connection)
    return tape


def application():
    return Application(WorkloadOptions(nodes=("n1",), concurrency=1))


def sampling():
    return {"check": StreamingVerifier(RecordedCommands(), 0), "commands": 10**9}


def same_verdict(tape, name, **options):
    """Return a check's verdict, after asserting that sampling changes none of its words."""
    assert tape.recording(**sampling(), **options).seen.verified.omitted
    whole, sampled = (check_recording(tape, **each, **options)[name] for each in ({}, sampling()))
    assert (sampled.valid, sampled.judged, sampled.why) == (whole.valid, whole.judged, whole.why)
    return whole


def send(tape, line, reply, connection=1, *, in_transaction=False, delivered=True):
    if in_transaction:
        tape.exchange("MULTI", connection=connection)
        tape.exchange(line, QUEUED, connection)
        line, reply = "EXEC", b"*1\r\n" + reply
    tape.request(line, connection)
    tape.reply(reply, connection, delivered=delivered)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(
    ("earlier", "delivered", "warns"), [(1, False, True), (1, True, False), (2, False, False)]
)
def test_a_retry_is_found(tape, in_transaction, earlier, delivered, warns):
    """A connection that has sent the same write `earlier` does not count as retrying it."""
    form = {"in_transaction": in_transaction}
    send(tape, "INCR other", b":1\r\n", **form)
    send(tape, "INCR a", b":1\r\n", earlier, **form)
    send(tape, "INCR a", b":2\r\n", delivered=delivered, **form)
    tape.close(1)
    send(tape, "INCR a", b":3\r\n", 2, **form)
    tape.exchange("SET other:2 1", connection=2)
    assert ("possible" in same_verdict(tape, "sent-again").evidence) is warns


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(("errors", "valid"), [(5, True), (70, "unknown")])
def test_errors_that_the_model_expects_are_counted(tape, in_transaction, errors, valid):
    for _ in range(errors):
        send(tape, "LPUSH other:1 x", WRONGTYPE, in_transaction=in_transaction)
    assert same_verdict(tape, "error-replies").valid == valid


def test_polls_of_an_empty_queue_do_not_outweigh_refusals(tape):
    for _ in range(70):
        tape.exchange("SET a 1", b"-NOPERM no\r\n")
        for _ in range(3):
            tape.exchange("LPOP jobs", NIL, 2)
    assert same_verdict(tape, "error-replies").valid == "unknown"


@pytest.mark.parametrize(("retries", "valid"), [(True, True), (False, "unknown")])
def test_a_redirection_is_excused_only_by_its_retry(tape, retries, valid):
    for number in range(200):
        tape.exchange(f"SET key:{number} 1", b"-MOVED 1 n2:1\r\n")
        if retries:
            tape.exchange(f"SET key:{number} 1", connection=3)
    tape.exchange("SET other:3 1", connection=3)
    assert same_verdict(tape, "error-replies").valid == valid


@pytest.mark.parametrize(
    ("line", "reply", "valid"),
    [
        ("DEL other:1", b":1\r\n", True),
        ("GETDEL other:1", b"$1\r\n1\r\n", True),
        ("EXISTS other:1", b":1\r\n", True),
        ("SET other:1 2 XX", OK, True),
        ("SET other:1 2 EX 9", OK, "unknown"),
        ("DEL missing", b":0\r\n", "unknown"),
        ("MGET missing absent", b"*2\r\n" + 2 * NIL, "unknown"),
    ],
)
def test_the_same_replies_show_stored_data(tape, line, reply, valid):
    tape.exchange(line, reply)
    assert same_verdict(tape, "linearizable").valid == valid
    same_verdict(tape, "kept-writes")


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(("increment", "valid"), [(5, "unknown"), (2, True)])
def test_equal_replies_are_compared_with_their_own_arguments(
    tape, in_transaction, increment, valid
):
    """An empty database also returns 5 for an increment of 5."""
    for key, amount in ("a", 5), ("b", increment):
        tape.exchange(f"SET {key} {5 - amount}")
        send(tape, f"INCRBY {key} {amount}", b":5\r\n", in_transaction=in_transaction)
    assert same_verdict(tape, "linearizable").valid == valid


@pytest.mark.parametrize("needs_second_pass", [False, True])
def test_only_the_harness_sends_final_reads(tape, tmp_path, needs_second_pass):
    final = Tape(tmp_path / "final.bin", step=tape.step)
    if needs_second_pass:
        tape.exchange("WATCH other:1")
    for each, connection, reads in (tape, 5, 30), (final, 6, 10):
        each.time = tape.time
        each.open(connection)
        for _ in range(reads):
            each.exchange("GET missing", NIL, connection)
    recording = tape.recording(last=lambda *_: frames.read_batches(final.path), **sampling())
    assert recording.seen.verified.omitted_final_reads == 10


def test_a_verified_replica_read_remains_a_replica_read(tape):
    for value in "abc":
        tape.exchange(f"SET key:{value} {value}")
    tape.open(4, "n3")
    tape.exchange("READONLY", connection=4)
    tape.exchange("GET key:b", b"$1\r\nb\r\n", 4)
    verdict = same_verdict(tape, "replica-values", primaries=[(0, "s1", "n1")])
    assert (verdict.valid, verdict.judged) == (True, True)
    tape.exchange("GET key:a", b"$1\r\na\r\n")
    assert "1 replica read" in same_verdict(tape, "linearizable", primaries=[(0, "s1", "n1")]).why


@pytest.mark.parametrize("outage", ["pause", "refusal"])
@pytest.mark.parametrize("connections", [(3,), (1, 2, 3)])
def test_an_outage_among_reads_is_bounded(tape, outage, connections):
    """Connection 3 leads to another shard, and 98% of its commands are reads."""

    def work(rounds):
        for number in range(rounds):
            tape.time += MS
            tape.exchange("SET other:1 1")
            tape.exchange(*("GET missing", NIL) if number % 50 else ("SET other:3 1", OK), 3)

    work(480)
    if outage == "pause":
        tape.request("SET other:3 1", 3)
    for _ in range(20):
        tape.time += 100 * MS
        if outage == "refusal":
            tape.exchange("SET other:3 1", b"-READONLY no\r\n", 3)
        if 1 not in connections:
            tape.exchange("SET other:1 1")
    if outage == "pause":
        tape.reply(OK, 3)
    work(200)

    def bounds(**options):
        ops = tape.recording(**options).operations
        recorded = Recorded(History([replace(op, index=i) for i, op in enumerate(ops)]))
        writes = [w for p, w in sent_writes(recorded) if p.invoke.process % 1000 in connections]
        (found,) = OutageFinder(clients="program", end=tape.time).find(Attempts.of(writes))
        return found.at_least, found.at_most, found.proven, found.possible

    assert bounds()[0] > 1.8 * SECOND
    assert bounds(**sampling()) == pytest.approx(bounds(), abs=0.1 * SECOND)


def test_sampled_writes_count_as_at_risk(tmp_path):
    def at_risk(streamed):
        run = Failover(tmp_path / f"{streamed}.bin", measured=True)
        run.send("SET a 1")
        run.promote()
        return run.check(streamed=streamed)["judged-keys"].evidence["at_risk_writes"]

    assert at_risk(True) == at_risk(False) == 1


def scope_of_run(run):
    return scope_of(run.recorded, application(), ("n1", "n2"))


def test_max_loss_is_tested_although_the_final_reads_are_sampled(tmp_path):
    def missing(streamed):
        run = Failover(tmp_path / f"{streamed}.bin", measured=True)
        for number in range(10):
            run.send(f"SET order:{number} paid")
        run.promote()
        run.send("SET order:new paid", NEW)
        run.check(streamed=streamed, final_read=True, max_loss_s=1)
        return list(untested(scope_of_run(run), run.recorded.record))

    assert missing(True) == missing(False) == []


def overwritten_loss(path, *commands, streamed):
    """Return the verdicts if a lost write is overwritten unread, but after a transaction."""
    run = Failover(path / f"{streamed}.bin", measured=True)
    run.partition()
    run.send("SET weight:1 1")
    run.promote()
    run.send("RPUSH list 1 2", NEW)
    if len(commands) > 1:
        run.transaction(*commands, connection=NEW)
    elif commands:
        run.send(*commands, NEW)
    run.send("SET weight:1 2", NEW)
    return run.check(streamed=streamed)


@pytest.mark.parametrize(
    ("commands", "valid"),
    [
        (["SORT list BY weight:*"], False),
        (["sort_ro list GET weight:*"], False),
        (["SORT list BY weight:* STORE sorted"], False),
        (["LLEN list", "SORT list GET weight:*"], False),
        (["SORT list"], True),
        (["SORT list*"], True),
    ],
)
@pytest.mark.parametrize("streamed", [False, True])
def test_a_sort_by_pattern_may_show_any_lost_write(tmp_path, commands, valid, streamed):
    assert overwritten_loss(tmp_path, *commands, streamed=streamed)["kept-writes"].valid is valid


@pytest.mark.parametrize("streamed", [False, True])
def test_an_overwritten_loss_is_not_strictly_linearizable(tmp_path, streamed):
    verdict = overwritten_loss(tmp_path, streamed=streamed)["linearizable"]
    assert (verdict.valid, verdict.as_required().valid) == (True, "unknown")
    assert ("--keep-values" in verdict.strict.why) is streamed


def test_a_sample_without_writes_at_risk_is_strictly_linearizable(tape):
    tape.exchange("GET other:1", b"$1\r\n1\r\n")
    assert check_recording(tape, **sampling())["linearizable"].as_required().valid is True


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(("reached", "unwaited", "unconfirmed"), [(0, 30, 20), (1, 0, 0)])
def test_a_late_wait_covers_the_same_writes(tape, in_transaction, reached, unwaited, unconfirmed):
    tape.open(4, "n1")
    for writes, pause_ms in (30, 200), (20, 100):
        for _ in range(writes):
            send(tape, "SET a 1", OK, 4, in_transaction=in_transaction)
        tape.time += pause_ms * MS
    tape.exchange("WAIT 1 20", b":%d\r\n" % reached, 4)
    concern = parse_concern("wait=1")
    whole, sampled = (tape.recording(concern=concern, **x).seen.waits for x in ({}, sampling()))
    assert sampled == whole
    assert (whole.unwaited, whole.unconfirmed) == (60 + unwaited, unconfirmed)


COMMANDS = "SET a {n}", "SET b {n}", "GET a", "DEL a", "RPUSH q x", "LPOP q", "INCR c", "DECR c"


@pytest.mark.parametrize("measured", [True, False])
@pytest.mark.parametrize("options", [{}, {"max_loss_s": 0.5}])
@pytest.mark.parametrize("seed", seeds(10, 400))
def test_lost_writes_that_leave_no_trace_get_the_same_verdicts(tmp_path, seed, options, measured):
    def verdicts(streamed):
        rng, run = random.Random(seed), Failover(tmp_path / f"{streamed}.bin", measured=measured)
        for phase, connection in (run.partition, OLD), (run.promote, OLD), (None, NEW):
            for number in range(rng.randrange(1, 5)):
                run.send(rng.choice(COMMANDS).format(n=number), connection)
                run.sleep(0.4)
            if phase:
                phase()
        for line in "SET a 9", "SET b 9", "LLEN q", "GET c":
            run.send(line, NEW)
        return {k: v.valid for k, v in run.check(streamed=streamed, **options).items()}

    assert verdicts(True) == verdicts(False)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"max_unavailable_s": 1, "max_recovery_s": 1, "gate": ("kept-writes",)}, True),
        ({"max_unavailable_s": 0.9}, False),
        ({"max_recovery_s": 0.9}, False),
        ({"gate": ("linearizable",)}, False),
        ({"consistency": "linearizable"}, False),
    ],
)
def test_options_that_need_every_operation_disable_sampling(options, expected):
    run = SimpleNamespace(spec=Spec(application="app", **options), workload=application())
    assert _may_sample(run) is expected


def test_no_generic_check_of_an_application_needs_every_operation(tmp_path):
    """`_may_sample` reads only the declarations of the workload's own checks."""
    run, workload = Failover(tmp_path / "traffic.bin", measured=True), application()
    run.send("SET a 1")
    run.promote()
    run.check()
    recorded, scope = run.recorded, scope_of_run(run)
    selected = common_checkers(workload.claims(), workload, recorded, recorded.record, scope)
    # Only a workload that generates its operations has these features.
    impossible = {"generated-operations", "confirmed-everywhere", "replica-samples"}
    impossible |= {"expiry-under-clock-faults", "file-reloaded"}
    conditional = [name for name, each in CHECKS.items() if set(each.when) - impossible]
    assert "availability" in selected
    assert [name for name in (*selected, *conditional) if "everything" in CHECKS[name].sample] == []


def pipelines(tape, *steps):
    """Record steps such as `1 SET a 1`, which is a request, and `1 :5`, which is a reply."""
    for step in steps:
        connection, text = int(step[0]), step[2:]
        if text[0] in "+:$":
            tape.reply(text.replace(" ", "\r\n").encode() + b"\r\n", connection)
        else:
            tape.request(text, connection)


@pytest.mark.parametrize(("a", "valid"), [("$1 1", True), ("$-1", False)])
@pytest.mark.parametrize(
    "steps",
    [
        "1 SET a 1|1 SET b 1|2 GET b|2 GET a|1 +OK|1 +OK|2 $1 1|2 {a}",
        "1 SET a 1|1 SET b 1|2 GET b|2 GET a|2 $1 1|2 {a}|1 +OK|1 +OK",
        "1 SET a 1|1 SET b 1|2 GET b|2 $1 1|2 GET a|2 {a}|1 +OK|1 +OK",
        "2 GET b|2 GET a|1 SET a 1|1 +OK|1 SET b 1|1 +OK|2 $1 1|2 {a}",
        "1 MSET a 1 c 1|1 SETEX b 900 1|2 GET b|2 GET a|1 +OK|1 +OK|2 $1 1|2 {a}",
    ],
)
def test_a_reordered_pipeline_is_found(tmp_path, steps, a, valid):
    tape = Tape(tmp_path / "traffic.bin", step=MS // 100)
    tape.open(1)
    tape.open(2)
    for _ in range(20):
        tape.exchange("SET other:1 1")
    pipelines(tape, *steps.format(a=a).split("|"))
    tape.exchange("GET other:1", b"$1\r\n1\r\n")
    assert tape.recording(**sampling()).seen.verified.omitted
    for options in {}, sampling():
        claims = check_recording(tape, **options)
        verdicts = {claims[name].valid for name in ("linearizable", "kept-writes")}
        assert (verdicts == {True}) if valid else (False in verdicts)


@pytest.mark.parametrize("seed", seeds(4, 200))
def test_sampling_changes_no_verdict_of_random_pipelines(tmp_path, monkeypatch, seed):
    """The server executes each round's commands in any order, and replies in the order sent."""
    monkeypatch.setattr(races, "MIN_REMEMBERED_KEYS", 1)
    monkeypatch.setattr(races, "MEMORY_NS", seed % 2 * 100 * MS)
    rng = random.Random(seed)
    for number in range(10):
        tape, values = Tape(tmp_path / f"traffic-{number}.bin"), {}
        commands = [(c, rng.choice(("INCR", "GET")), rng.choice("abc")) for c in (1, 1, 2, 2, 3)]
        replies = {}
        for at in rng.sample(range(len(commands)), len(commands)):
            _, name, key = commands[at]
            value = values[key] = values.get(key, 0) + (name == "INCR")
            replies[at] = f":{value}" if name == "INCR" else f"$1 {value}" if value else "$-1"
        for connection in 1, 2, 3:
            tape.open(connection)
        pipelines(tape, *(f"{c} {name} {key}" for c, name, key in commands))
        order = rng.sample((1, 2, 3), 3)
        answered = sorted(range(len(commands)), key=lambda at: order.index(commands[at][0]))
        pipelines(tape, *(f"{commands[at][0]} {replies[at]}" for at in answered))
        whole, sampled = (check_recording(tape, **each) for each in ({}, sampling()))
        for name in "kept-writes", "linearizable":
            assert (sampled[name].valid is False) == (whole[name].valid is False)


def test_keys_without_a_race_stay_sampled(tape):
    pipelines(tape, "1 SET a 1", "1 SET b 1", "1 SET c 1", "2 GET b", "2 GET a")
    pipelines(tape, "1 +OK", "1 +OK", "1 +OK", "2 $-1", "2 $-1")
    verified = {key for _, key in tape.recording(**sampling()).verified_keys}
    assert verified & {b"a", b"b", b"c"} == {b"c"}
