"""Mutants of the transaction log."""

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
        "ConditionalAppends.propose",
        "last != Id(proposal.after_epoch, proposal.first - 1) or not may_follow(proposal, last.epoch)",
        "last.n != proposal.first - 1",
        f"{INTERFACE}::test_append_of_a_superseded_writer_is_refused",
    ),
    "whatever-is-there": Mutant(
        "ConditionalAppends._handle_retry_or_conflict",
        "same",
        "True",
        f"{INTERFACE}::test_exactly_one_of_fifty_conditional_appends_succeeds",
    ),
    "one-copy": Mutant(
        "Leader._advance_commit_index",
        "self._quorum - 1",
        "0",
        f"{INTERFACE}::test_readers_do_not_receive_uncommitted_entries",
    ),
    "wiped-counts": Mutant(
        "Membership.is_voting_member",
        "self._store.index.members_at(agreed).get(name) == incarnation",
        "True",
        f"{PROTOCOL}::test_a_wiped_az_forms_no_quorum_with_a_lagging_az",
    ),
    "wiped-counts-early": Mutant(
        "Membership.is_voting_member",
        "max(self._commit.index, self._store.meta.agreed)",
        "self._store.last",
        f"{PROTOCOL}::test_appends_block_while_one_az_is_wiped_and_another_is_down",
    ),
    "not-synced": Mutant(
        "Store.append",
        "self._written.set()",
        "self._written.set()\nself.durable = self.last",
        "test_total_power_loss.py::test_acknowledged_writes_survive_a_total_power_loss",
    ),
    "slow-election": Mutant(
        "ElectionState.__init__",
        "ELECTION_TIMEOUT_S",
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
        "Leader._append_record",
        "return record.index",
        "self._commit.advance(record.index)\nreturn record.index",
        f"{INTERFACE}::test_readers_do_not_receive_uncommitted_entries",
    ),
    "again-under-a-new-id": Mutant(
        "ConditionalAppends._handle_retry_or_conflict",
        "same",
        "False",
        f"{INTERFACE}::test_a_lost_acknowledgement",
    ),
    "more-than-said": Mutant(
        "Store._advance_base",
        "min(index.index_of_entry(n + 1) - 1, self.durable, commit)",
        "min(self.durable, commit)",
        f"{TRIMMING}::test_second_newest_snapshot_remains_usable_for_recovery",
    ),
    "trims-uncommitted": Mutant(
        "Store._advance_base",
        "min(index.index_of_entry(n + 1) - 1, self.durable, commit)",
        "min(index.index_of_entry(n + 1) - 1, self.durable)",
        f"{TRIMMING}::test_uncommitted_entries_are_not_trimmed",
    ),
    "silent": Mutant(
        "EntryFeeds.follow",
        "request.after < self._store.base.last",
        "False",
        f"{TRIMMING}::test_whole_segments",
    ),
    "gone-too-early": Mutant(
        "Store.trim",
        "await self.file.save(base=base)\nawait self._segments.delete_obsolete(names)",
        "await self._segments.delete_obsolete(names)\nawait self.file.save(base=base)",
        f"{TRIMMING}::test_log_survives_power_loss_during_trim",
    ),
    "no-generations": Mutant(
        "Store.install_base",
        "self.base.generation + 1",
        "self.base.generation",
        f"{TRIMMING}::test_installed_log_base_replaces_conflicting_records",
    ),
    "takes-it-for-its-own": Mutant(
        "RaftFollower.install_base",
        "store.index.term_at(index) != install.base.term",
        "False",
        f"{TRIMMING}::test_lagging_az_resumes_after_trim_point",
    ),
    "overtaken": Mutant(
        "Store.trim",
        "Id(base.epoch, base.last)",
        "self.index.id_at(base.index)",
        "test_scenarios.py::test_overlapping_trims_each_log_their_own_position",
    ),
    "overlaps": Mutant(
        "Store.trim",
        "async with self._segments_lock:\n    before = self.base\n    names = self._advance_base(n, commit)\n    base = self.base",
        "before = self.base\nnames = self._advance_base(n, commit)\nbase = self.base",
        f"{LOG_STORE}::test_truncation_concurrent_with_trims_leaves_the_store_consistent",
    ),
    "syncs-what-is-gone": Mutant(
        "Store.fsync_forever",
        "last > self.durable",
        "True",
        f"{LOG_STORE}::test_installing_a_base_right_after_an_append_leaves_the_store_consistent",
    ),
    "a-segment-is-missed": Mutant(
        "Segments.load",
        "parse_segment_name(name)[1] != after + 1",
        "False",
        f"{LOG_STORE}::test_a_missing_segment_is_detected_as_damage",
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
        "MetaFile.save_lost_record",
        "await self.write()",
        "None",
        f"{RECOVERY}::test_a_crash_during_recovery_does_not_hide_damage",
    ),
    "torn-is-damaged": Mutant(
        "recovery._size_without_trailing_zeros",
        "data.rstrip(b'\\x00')",
        "data",
        f"{RECOVERY}::test_a_torn_write_is_never_treated_as_damage",
    ),
    "a-part-stays": Mutant(
        "Segments.start_segment",
        "if self._has_partial_write:\n    self._truncate_partial_write()",
        "pass",
        f"{DISKS}::test_a_partial_write",
    ),
    "truncated-segment-returns": Mutant(
        "Store.truncate",
        "await segments.sync_directory()",
        "None",
        f"{DISKS}::test_transient_disk_failure_at_any_step_loses_no_durable_state",
    ),
    "any-secret": Mutant(
        "Connection._handle_auth_message",
        "hmac.compare_digest(message.digest, expected.digest)",
        "True",
        f"{ACCESS}::test_client_with_wrong_secret_is_rejected",
    ),
    "for-another-az": Mutant(
        "_keyed_digest",
        "_encoder.encode(fields)",
        "_encoder.encode((fields[0], *fields[2:]))",
        f"{ACCESS}::test_proof_for_one_az_is_rejected_by_another",
    ),
    "false-az": Mutant(
        "Connection._handle_auth_message",
        "hmac.compare_digest(message.digest, expected.digest)",
        "not self._accepts or hmac.compare_digest(message.digest, expected.digest)",
        f"{ACCESS}::test_impostor_az_receives_no_log_data",
    ),
    "any-az": Mutant(
        "LogService._handle_peer_request",
        "message.name == self._peers[connection]",
        "True",
        f"{ACCESS}::test_az_cannot_impersonate_another_az",
    ),
    "backlog-resent-in-a-loop": Mutant(
        "Leader.on_append_reply",
        "progress.match != previous_match",
        "True",
        "test_thresholds.py::test_a_backlog_is_not_resent_in_a_loop_to_a_full_disk",
    ),
}
