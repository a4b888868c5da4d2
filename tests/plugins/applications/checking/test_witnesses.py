"""Tests that every excused write has a witness, and that a false witness excuses nothing."""

from collections import Counter

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.checking.loss_effects import EffectTracker
from tests.plugins.applications.checking.failover_recording import NEW, OTHER_OLD, Failover
from tests.plugins.applications.checking.retried_traffic import grade
from tests.support.exploration import seeds


@pytest.mark.slow
def test_retried_traffic_gets_its_true_fates(tmp_path):
    graded = {seed: grade(tmp_path, seed) for seed in seeds(150, 3000)}
    assert {seed: mistakes for seed, (*_, mistakes) in graded.items() if mistakes} == {}
    verdicts = Counter(valid for valid, *_ in graded.values())
    assert verdicts[UNKNOWN] <= 0.03 * len(graded)
    assert min(verdicts[True], verdicts[False]) >= 0.1 * len(graded)
    for fate in "superseded", "expired", "lost":
        assert any(totals[fate] for _, totals, _ in graded.values())


def check_losses(folder, lost, later=()):
    run = Failover(folder / "traffic.bin", measured=True)
    run.start()
    for line in lost:
        run.send(line)
    run.promote()
    for line in later:
        run.send(line, NEW)
    return run.check()["kept-writes"]


@pytest.mark.parametrize(
    ("lost", "later", "kind", "command"),
    [
        (["SET a 1"], ["SET a 2", "SET a 3"], "replaced", "SET a 2"),
        (["HSET h f 1"], ["HSET h g 1", "HDEL h g", "SET h 1"], "replaced", "SET h 1"),
        (["RPUSH q job", "LPOP q"], [], "cancelled", "LPOP q"),
        (["SET order:0 paid"], [], "repeated", "SET order:0 paid"),
        (["SET a 1 PX 500"], [], "expired", None),
    ],
)
def test_an_excused_write_names_its_witness(tmp_path, lost, later, kind, command):
    verdict = check_losses(tmp_path, lost, later)
    write = verdict.evidence["excused"][0]
    witness = write["witness"]
    assert (verdict.valid, write["command"]) == (True, lost[0])
    assert (witness["kind"], witness.get("command")) == (kind, command)
    if kind == "expired":
        assert witness["time_s"] == pytest.approx(write["time_s"] + 0.5, abs=0.05)


@pytest.mark.parametrize("has_reply", [False, True])
@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize(("write", "read"), [("SET a 1", "GET a"), ("SADD z 1", "SMEMBERS z")])
def test_a_retry_that_is_read_back_can_be_lost(tmp_path, write, read, is_kept, has_reply):
    run = Failover(tmp_path / "traffic.bin", measured=True)
    if not is_kept:
        run.start()
    run.tape.request(write, OTHER_OLD)
    reply = run.execute(write, OTHER_OLD)
    if has_reply:
        run.tape.reply(reply, OTHER_OLD, delivered=False)
    run.tape.close(OTHER_OLD)
    run.promote()
    run.sleep(5)
    run.send(write)
    run.send(read)
    run.send(read, NEW)
    assert run.check()["kept-writes"].valid is is_kept


@pytest.mark.parametrize("defect", ["no witness", "false contents", "false expiry"])
def test_a_defect_in_following_the_effects_excuses_nothing(tmp_path, monkeypatch, defect):
    def report(self, trail, shown, *, proves):
        if defect == "false contents":
            self._note_no_difference(trail)
            witness = self.witnesses[trail.writes[0]].pop()
            written = self._model.keyspace()
            written.execute("write", trail.writes[0].value, True)
            self._excuse(trail.writes, replace(witness, contents=written.copy(trail.key), at=0))
        elif defect == "false expiry":
            trail.expected_until = trail.actual_until = trail.writes[0].value.ended_ms
            self._note_absence(trail)

    monkeypatch.setattr(EffectTracker, "_report", report)
    key = "order:0" if defect == "false expiry" else "a"
    verdict = check_losses(tmp_path, [f"SET {key} 1"])
    assert (verdict.valid, verdict.evidence["undetermined_writes"]) == (UNKNOWN, 1)
