"""A server without replicas loses the writes since its last snapshot at each restart."""

import random

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.recording.snapshots import Period, SnapshotFile, Snapshots
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.shard import Shard
from tests.support.exploration import seeds


class Server(Shard):
    def __init__(self, folder, *, is_measured):
        super().__init__(folder, has_backlog=False)
        self.primary.saves, self._is_measured, self._files = 0, is_measured, []
        self._saved, self._saved_at = 0, -1000 * MS

    def save(self):
        self.send("SET before-save 1")
        self._saved, self._saved_at = len(self.primary.log), self.tape.time + 100 * MS
        self.primary.saves += 1
        self.tape.time += 200 * MS
        self.send("SET after-save 1")
        self.tape.time += 100 * MS
        self.send("SET after-save 2")

    def kill(self):
        written = Period(self._saved_at, self._saved_at) if self._is_measured else None
        self._files.append(SnapshotFile("n1", self.tape.time + 100 * MS, written))
        self.replace_primary(len(self.primary.log) - self._saved, restart=True)
        self.primary.saves = 0

    def epoch_log(self):
        log = super().epoch_log()
        log.snapshots.files += self._files
        return log


def produce(server, seed):
    """Add to collections that only the final read shows, and return the lost additions."""
    rng, numbers = random.Random(seed), iter(range(10**6))

    def add():
        for _ in range(rng.randrange(1, 6)):
            server.send(rng.choice(["SADD s e{}", "RPUSH l e{}"]).format(next(numbers)))

    for term in range(rng.randrange(2, 5)):
        add()
        for _ in range(rng.randrange(not term, 3)):
            server.save()
            add()
        server.kill()
    add()
    return sorted(line for line in server.lost if not line.startswith("SET"))


def lost_additions(server):
    return [line for line in server.reported("lost") if not line.startswith("SET")]


@pytest.mark.parametrize("seed", seeds(4, nightly=100))
def test_the_loaded_snapshots_identify_exactly_the_lost_writes(tmp_path, seed):
    server = Server(tmp_path, is_measured=True)
    lost = produce(server, seed)
    found = server.check()
    assert lost_additions(server) == lost
    assert (found["kept-writes"].valid, found["linearizable"].valid) == (False, True)


@pytest.mark.parametrize("seed", seeds(4, nightly=100))
def test_unmeasured_losses_are_never_a_wrong_reply(tmp_path, seed):
    server = Server(tmp_path, is_measured=False)
    lost = produce(server, seed)
    assert server.check()["linearizable"].valid is not False
    assert set(lost_additions(server)) <= set(lost)
    assert server.verdict is not True


@pytest.mark.parametrize(("invented", "valid"), [(False, UNKNOWN), (True, False)])
def test_a_reply_that_no_losses_explain_stays_wrong(tmp_path, invented, valid):
    server = Server(tmp_path, is_measured=False)
    for term in "ab":
        server.send(f"SADD s {term}1")
        server.send(f"SADD s {term}2")
        server.replace_primary(lost=1, restart=True)
    if invented:
        server.primary.execute("SADD s invented")
    assert server.check()["linearizable"].valid is valid


# The process reports no snapshot until 1 s, one from 2 s to 3 s, and two from 4 s to 6 s.
REPORTS = {0: (0, 0), 1: (0, 0), 2: (1, 0), 3: (1, 0), 4: (2, 1), 5: (2, 0), 6: (2, 0)}


@pytest.mark.parametrize(
    ("written_s", "changes", "loaded"),
    [
        pytest.param(-1, {}, 0, id="inherited"),
        pytest.param(1.5, {}, 1, id="the second snapshot failed"),
        pytest.param(4.5, {}, 2, id="in the background"),
        pytest.param(2.5, {}, None, id="between the snapshots"),
        pytest.param(6.5, {}, None, id="at the shutdown"),
        pytest.param(4.5, {5: None, 6: None}, None, id="never seen to finish"),
        pytest.param(1.5, {2: None, 3: None}, None, id="two between two reports"),
        pytest.param(1.5, {6: (0, 0)}, None, id="statistics reset"),
        pytest.param(None, {}, None, id="unreadable"),
    ],
)
def test_the_file_must_match_exactly_one_observed_snapshot(written_s, changes, loaded):
    assert loaded_snapshot(written_s, REPORTS | changes) == loaded


@pytest.mark.parametrize(("flush_s", "loaded"), [(1.5, None), (2.5, 1)])
def test_a_flush_may_have_written_the_file(flush_s, loaded):
    assert loaded_snapshot(1.5, REPORTS, flush_s) == loaded


def loaded_snapshot(written_s, reports, flush_s=99):
    snapshots = Snapshots()
    for second, report in reports.items():
        if report is not None:
            info = {"rdb_saves": str(report[0]), "rdb_bgsave_in_progress": str(report[1])}
            snapshots.observe("old", info | {"aof_enabled": "0"}, second * 10**9)
    snapshots.note_uncounted("old", Period(flush_s * 1e9, flush_s * 1e9))
    written = None if written_s is None else Period(written_s * 1e9, written_s * 1e9)
    snapshots.files.append(SnapshotFile("n1", 7 * 10**9, written))
    return snapshots.loaded("old", "new", "n1", Period(0, 8e9))
