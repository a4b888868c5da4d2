"""Mutants of the transaction log."""

from __future__ import annotations

from tests.targets.memorydb_py.mutants.mutant import Mutant

INTERFACE = "log/test_interface.py"
PROTOCOL = "log/test_protocol.py"
TRIMMING = "snapshots/test_trimming.py"
LOG_STORE = "log/test_store.py"
ACCESS = "log/test_access.py"
DISKS = "log/test_failing_disks.py"
RECOVERY = "log/test_recovery.py"

MUTANTS = {
    "unconditional": Mutant(
        "Proposals.propose",
        "last != Id(proposal.after_epoch, proposal.first - 1) or not may_follow(proposal, last.epoch)",
        "last.n != proposal.first - 1",
        f"{INTERFACE}::test_an_old_writer_is_refused",
    ),
    "whatever-is-there": Mutant(
        "Proposals._handle_retry_or_conflict",
        "same",
        "True",
        f"{INTERFACE}::test_of_fifty_appenders",
    ),
    "one-copy": Mutant(
        "Leader._advance",
        "self._quorum - 1",
        "0",
        f"{INTERFACE}::test_what_is_not_committed_is_not_seen",
    ),
    "wiped-counts": Mutant(
        "Membership.has",
        "self._store.index.members_at(agreed).get(name) == incarnation",
        "True",
        f"{PROTOCOL}::test_a_wiped_az_forms_no_quorum",
    ),
    "wiped-counts-early": Mutant(
        "Membership.has",
        "max(self._commit.index, self._store.meta.agreed)",
        "self._store.last",
        f"{PROTOCOL}::test_a_second_loss",
    ),
    "not-synced": Mutant(
        "Store.append",
        "self._written.set()",
        "self._written.set()\nself.durable = self.last",
        "test_all_at_once.py::test_every_machine",
    ),
    "slow-election": Mutant(
        "terms.ELECTION_TIMEOUT_S",
        "0.1",
        "0.5",
        f"{PROTOCOL}::test_appends_resume",
    ),
    "hasty-leader": Mutant(
        "Leader.heartbeat_or_step_down",
        "p.incarnation == UNKNOWN_INCARNATION or self._is_voter(name, p)",
        "self._is_voter(name, p)",
        f"{PROTOCOL}::test_azs_that_are_far_apart",
    ),
    "uncommitted": Mutant(
        "Leader._append",
        "replication.replicate_new_record(record)\nreturn record.index",
        "self._commit.advance(record.index)\nreplication.replicate_new_record(record)\nreturn record.index",
        f"{INTERFACE}::test_what_is_not_committed_is_not_seen",
    ),
    "again-under-a-new-id": Mutant(
        "Proposals._handle_retry_or_conflict",
        "same",
        "False",
        f"{INTERFACE}::test_a_lost_acknowledgement",
    ),
    "more-than-said": Mutant(
        "Store._advance_base",
        "min(index.index_of(n + 1) - 1, self.durable, commit)",
        "min(self.durable, commit)",
        f"{TRIMMING}::test_second_newest_snapshot_remains_usable_for_recovery",
    ),
    "trims-uncommitted": Mutant(
        "Store._advance_base",
        "min(index.index_of(n + 1) - 1, self.durable, commit)",
        "min(index.index_of(n + 1) - 1, self.durable)",
        f"{TRIMMING}::test_what_is_not_committed",
    ),
    "silent": Mutant(
        "Feeds.follow",
        "request.after < self._store.base.last",
        "False",
        f"{TRIMMING}::test_whole_segments",
    ),
    "gone-too-early": Mutant(
        "Store.trim",
        "await self.file.save(base=base)\nawait self._segments.remove(names)",
        "await self._segments.remove(names)\nawait self.file.save(base=base)",
        f"{TRIMMING}::test_log_survives_power_loss_during_trim",
    ),
    "no-generations": Mutant(
        "Store.install",
        "self.base.generation + 1",
        "self.base.generation",
        f"{TRIMMING}::test_installed_log_base_replaces_conflicting_records",
    ),
    "takes-it-for-its-own": Mutant(
        "Acceptor.install",
        "store.index.term_at(index) != install.base.term",
        "False",
        f"{TRIMMING}::test_lagging_az_resumes_after_trim_point",
    ),
    "overtaken": Mutant(
        "Store.trim",
        "Id(base.epoch, base.last)",
        "self.index.id_at(base.index)",
        "test_scenarios.py::test_a_trim_that_another_overtakes",
    ),
    "overlaps": Mutant(
        "Store.trim",
        "async with self._changing:\n    before = self.base\n    names = self._advance_base(n, commit)\n    base = self.base",
        "before = self.base\nnames = self._advance_base(n, commit)\nbase = self.base",
        f"{LOG_STORE}::test_a_tail_is_cut_off",
    ),
    "syncs-what-is-gone": Mutant(
        "Store.keep_synced",
        "last > self.durable",
        "True",
        f"{LOG_STORE}::test_a_base_that",
    ),
    "a-segment-is-missed": Mutant(
        "Segments.load",
        "parse_segment_name(name)[1] != after + 1",
        "False",
        f"{LOG_STORE}::test_a_segment_that_is_gone",
    ),
    "damage-forgotten": Mutant(
        "ElectionState._is_log_up_to_date",
        "self._store.meta.lost",
        "(0, 0)",
        f"{RECOVERY}::test_the_log_waits",
    ),
    "damaged-votes-for-itself": Mutant(
        "ElectionState._request_votes",
        "self._is_log_up_to_date(vote)",
        "True",
        f"{RECOVERY}::test_the_log_waits",
    ),
    "damage-not-saved": Mutant(
        "MetaFile.note_damage",
        "await self.write()",
        "None",
        f"{RECOVERY}::test_a_crash_during_recovery",
    ),
    "torn-is-damaged": Mutant(
        "recovery._written_bytes",
        "data.rstrip(b'\\x00')",
        "data",
        f"{RECOVERY}::test_a_torn_write",
    ),
    "a-part-stays": Mutant(
        "Segments.begin",
        "if self._torn:\n    self._truncate_partial_write()",
        "pass",
        f"{DISKS}::test_a_partial_write",
    ),
    "truncated-segment-returns": Mutant(
        "Store.truncate",
        "await segments.sync_directory()",
        "None",
        f"{DISKS}::test_a_disk_that_fails",
    ),
    "any-secret": Mutant(
        "Connection._prove",
        "hmac.compare_digest(message.digest, expected.digest)",
        "True",
        f"{ACCESS}::test_client_with_wrong_secret_is_rejected",
    ),
    "for-another-az": Mutant(
        "_shared_digest",
        "_encoder.encode(said)",
        "_encoder.encode((said[0], *said[2:]))",
        f"{ACCESS}::test_a_proof_for_one",
    ),
    "false-az": Mutant(
        "Connection._prove",
        "hmac.compare_digest(message.digest, expected.digest)",
        "not self._accepts or hmac.compare_digest(message.digest, expected.digest)",
        f"{ACCESS}::test_impostor_az_receives_no_log_data",
    ),
    "any-az": Mutant(
        "Service._handle_peer_request",
        "message.name == self._peers[connection]",
        "True",
        f"{ACCESS}::test_az_cannot_impersonate_another_az",
    ),
}
