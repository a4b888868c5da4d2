"""Mutants of a MemoryDB node: delayed replies, leases, elections, replicas and scripts."""

from tests.targets.memorydb_py.mutants.mutant import Mutant

WRITES = "node/test_writes.py"
LEASES = "node/test_leases.py"
DEMOTION = "node/test_demotion.py"
REPLICAS = "node/test_replicas.py"
TRIMMING = "snapshots/test_trimming.py"
SNAPSHOTS = "snapshots/test_snapshots.py"
CACHES = "node/test_caches.py"
SCRIPTS = "node/test_scripts.py"
SLICES = "node/test_time_slicing.py"

MUTANTS = {
    "checksum-unchecked": Mutant(
        "Follower._verify_checksum",
        "wanted == checksum",
        "True",
        f"{LEASES}::test_corrupted_log_entry_is_detected_by_the_next_checksum",
    ),
    "early": Mutant(
        "Execution.reply_when_committed",
        "session.reply(reply, position)",
        "session.reply(reply)",
        f"{WRITES}::test_write_reply_waits_for_the_log_acknowledgement",
    ),
    "no-deletes": Mutant(
        "Execution.log_outcome",
        "effects: Sequence[Command] = outcome.effects",
        "effects: Sequence[Command] = [e for e in outcome.effects if e[0] != b'DEL']",
        f"{WRITES}::test_log_contains_the_effects_that_redis_would_replicate",
    ),
    "apart": Mutant(
        "Execution.log_outcome",
        "position = self._appends.append_effects(effects, outcome.writes)",
        "for effect in effects:\n    position = self._appends.append_effects([effect], outcome.writes)",
        f"{WRITES}::test_transactions_and_scripts_are_atomic_across_failover",
    ),
    "no-op": Mutant(
        "Execution.log_outcome",
        "self._tracker.wait_position(outcome.reads)",
        "0",
        f"{WRITES}::test_no_op_and_error_replies_wait_for_uncommitted_keys",
    ),
    "first-key-only": Mutant(
        "Tracker.wait_position",
        "max((dirty.get(key, 0) for key in keys), default=0)",
        "next((dirty.get(key, 0) for key in keys), 0)",
        f"{WRITES}::test_a_command_waits_for_each_of_its_keys_and_for_no_other_key",
    ),
    "everything": Mutant(
        "Tracker.wait_position",
        "max((dirty.get(key, 0) for key in keys), default=0)",
        "self.last_uncommitted_position",
        f"{WRITES}::test_a_command_waits_for_each_of_its_keys_and_for_no_other_key",
    ),
    "strings": Mutant(
        "FastGetHandler.serve_gets",
        "command[0] != b'GET' or len(command) != 2 or command[1] in dirty",
        "command[0] != b'GET' or len(command) != 2",
        f"{WRITES}::test_read_of_deleted_key_waits_for_commit",
    ),
    "keyless": Mutant(
        "Execution.log_outcome",
        "self._tracker.last_uncommitted_position",
        "0",
        f"{WRITES}::test_reads_without_a_key_wait_for_all_uncommitted_writes",
    ),
    "first-commit": Mutant(
        "Tracker.commit",
        "dirty.get(key) == at",
        "key in dirty",
        f"{WRITES}::test_key_stays_dirty_until_its_last_write_is_committed",
    ),
    "watch-nil": Mutant(
        "TransactionExecutor._abort_for_watch",
        "session.reply(NIL_ARRAY, self._tracker.wait_position(watched))",
        "session.reply(NIL_ARRAY)",
        f"{WRITES}::test_exec_waits_for_every_key_that_it_read_or_wrote",
    ),
    "reads-of-exec": Mutant(
        "TransactionExecutor._execute_queued_commands",
        "node.execution.reply_when_committed(session, replies, combined, after)",
        "node.execution.log_outcome(session, combined)\nsession.reply(replies)",
        f"{WRITES}::test_exec_waits_for_every_key_that_it_read_or_wrote",
    ),
    "declared-only": Mutant(
        "Execution.log_outcome",
        "self._tracker.wait_position(outcome.reads)",
        "0 if session and session.last_command == 'EVAL' else self._tracker.wait_position(outcome.reads)",
        f"{WRITES}::test_scripts_wait_for_the_keys_that_they_accessed",
    ),
    "woken-early": Mutant(
        "Blocking.serve_ready_keys",
        "execution.reply_when_committed(session, reply, outcome, read)",
        "execution.log_outcome(session, outcome)\nsession.reply(reply)",
        f"{WRITES}::test_unblocked_client_waits_for_push_and_pop_to_commit",
    ),
    "stalls": Mutant(
        "AdmissionControl.overload_error",
        "self._node.count_waiting_replies() >= limit or self._tracker.waiting >= limit",
        "self._node.count_waiting_replies()",
        f"{WRITES}::test_reads_of_committed_keys_are_not_delayed_by_pending_writes",
    ),
    "unbounded": Mutant(
        "AdmissionControl.overload_error",
        "self.serving and (self._node.count_waiting_replies() >= limit or self._tracker.waiting >= limit)",
        "False",
        f"{WRITES}::test_writes_beyond_max_waiting_get_tryagain",
    ),
    "demoted-keeps": Mutant(
        "Follower._rebuild",
        "self._engine.clear()",
        "None",
        f"{LEASES}::test_uncommitted_write_is_never_visible_on_any_node",
    ),
    "keeps-refused-writes": Mutant(
        "Follower._apply_batch",
        "self._replaces_kept_write(batch)",
        "False",
        f"{DEMOTION}::test_data_is_kept_exactly_if_all_writes_commit",
    ),
    "repeats-kept-writes": Mutant(
        "Follower._apply_batch",
        "n <= kept_upto",
        "False",
        f"{DEMOTION}::test_data_is_kept_exactly_if_all_writes_commit",
    ),
    "serves-unconfirmed-writes": Mutant(
        "Follower._resume",
        "max(tail.n, last_write.n)",
        "tail.n",
        f"{DEMOTION}::test_write_whose_append_fails_is_hidden_and_then_discarded",
    ),
    "skips-messages-silently": Mutant(
        "Follower._skip_kept_write",
        "self._listener.on_messages_skipped()",
        "None",
        f"{DEMOTION}::test_subscriber_is_disconnected_only_if_it_would_miss_a_message",
    ),
    "keeps-half-a-script": Mutant(
        "Shard.step_down",
        "self._engine_queue.busy",
        "False",
        f"{DEMOTION}::test_writes_of_an_unfinished_script_are_discarded",
    ),
    "keeps-half-an-export": Mutant(
        "MigrationState.has_open_migrations",
        "self.outgoing",
        "False",
        f"{DEMOTION}::test_demotion_during_a_transfer_of_slots",
    ),
    "keeps-half-an-import": Mutant(
        "MigrationState.has_open_migrations",
        "self.awaiting_ownership",
        "False",
        f"{DEMOTION}::test_demotion_during_a_transfer_of_slots",
    ),
    "goes-on": Mutant(
        "AppendPipeline._on_append_result",
        "self._failed()",
        "None",
        f"{LEASES}::test_primary_whose_append_is_refused_steps_down_and_rebuilds",
    ),
    "error": Mutant(
        "Node.on_demotion",
        "session.abort()",
        "session._parked.clear()\nsession.reply(UNBLOCKED)",
        f"{LEASES}::test_primary_whose_append_is_refused_steps_down_and_rebuilds",
    ),
    "executed": Mutant(
        "Execution.execute",
        "if not self._admission.admits(session, command, spec):\n    return",
        "if self._admission.overload_error():\n    self.log_outcome(session, self._engine.execute(command, self.current_context()))\nif not self._admission.admits(session, command, spec):\n    return",
        f"{WRITES}::test_writes_beyond_max_waiting_get_tryagain",
    ),
    "unlooked-at": Mutant(
        "Node.handle",
        "self.admission.check_lease()",
        "pass",
        f"{LEASES}::test_requests_queued_during_primary_pause_get_no_stale_reply",
    ),
    "from-the-answer": Mutant(
        "Lease._send_renewal",
        "self._prolong(min([end, *self._pending_expiries]))",
        "self.until = self._host.lease_ns() + self._settings.lease_ms * 3 * NS_PER_MS",
        f"{LEASES}::test_requests_queued_during_primary_pause_get_no_stale_reply",
    ),
    "no-end": Mutant(
        "Shard.serves",
        "self._host.lease_ns() < self.lease.until",
        "self.lease.until > 0",
        f"{LEASES}::test_primary_partitioned_from_log_serves_committed_keys_until_its_lease_ends",
    ),
    "hasty": Mutant(
        "PrimaryElection.may_campaign",
        "self._settings.backoff_for_lease(self._observed_lease_ms) * NS_PER_MS + self._jitter",
        "self._settings.lease_ms * NS_PER_MS // 2",
        f"{LEASES}::test_replica_waits_full_backoff_before_campaigning",
    ),
    "unobserved": Mutant(
        "PrimaryElection.observe_leadership_entry",
        "self._observed, self._backoff_waived = (self._host.lease_ns(), False)",
        "self._backoff_waived = False",
        f"{LEASES}::test_replica_waits_full_backoff_before_campaigning",
    ),
    "settings-unchecked": Mutant(
        "Settings.check",
        "self.backoff_ms < low",
        "False",
        f"{LEASES}::test_backoff_must_exceed_the_lease_under_maximum_clock_drift",
    ),
    "received-only": Mutant(
        "PrimaryElection.campaign",
        "tail != progress.id or applied != tail or progress.generation != generation",
        "progress.generation != generation",
        f"{LEASES}::test_only_caught_up_replica_campaigns",
    ),
    "two-leaders": Mutant(
        "PrimaryElection.campaign",
        "self._observed = self._host.lease_ns()\nreturn None",
        "pass",
        f"{LEASES}::test_exactly_one_of_five_concurrent_candidates_becomes_primary",
    ),
    "from-memory": Mutant(
        "Follower._rebuild",
        "self._log.follow(progress.n, self._enqueue_batch, self._on_trimmed)\ntail = await self._log.tail()",
        "tail = await self._log.tail()\nself._log.follow(tail.n, self._enqueue_batch, self._on_trimmed)",
        f"{LEASES}::test_one_fresh_node_recovers_all_data_from_the_log",
    ),
    "serves-on": Mutant(
        "Shard.stop_serving",
        "self.role = 'releasing'\nself.lease.relinquish()",
        "pass",
        f"{LEASES}::test_planned_failover_loses_no_writes",
    ),
    "waits": Mutant(
        "PrimaryElection.observe_leadership_entry",
        "successor == self._host.name",
        "False",
        f"{LEASES}::test_planned_failover_loses_no_writes",
    ),
    "no-renewals": Mutant(
        "Settings.renew_ms",
        "self.lease_ms // 4",
        "self.lease_ms * 100",
        f"{LEASES}::test_candidate_that_missed_a_renewal_is_refused",
    ),
    "gives-up": Mutant(
        "Shard._renew_lease_or_demote",
        'self._host.log("role: the lease ended long ago and can\'t be renewed")',
        "raise SystemExit(1)",
        f"{LEASES}::test_shard_recovers_without_loss_after_log_outage",
    ),
    "anybody": Mutant(
        "AdmissionControl.routing_error",
        "session.readonly and reads and (shard.role == 'replica') and (not foreign)",
        "not spec.write and shard.role == 'replica'",
        f"{REPLICAS}::test_replica_reads_need_readonly_and_writes_are_redirected",
    ),
    "too-early": Mutant(
        "AdmissionControl.routing_error",
        "None if shard.follower.ready else LOADING",
        "None",
        f"{REPLICAS}::test_starting_replica_serves_nothing_until_it_has_caught_up",
    ),
    "own-clock": Mutant(
        "Execution.execute",
        "outcome = self._engine.execute(command, context)",
        "context.mask = True\noutcome = self._engine.execute(command, context)",
        f"{REPLICAS}::test_replica_clock_jump_does_not_change_its_data",
    ),
    "comes-back": Mutant(
        "ExpiryCron._next_expired_keys",
        "node.engine.keys.due(node.time_ms(), self._thresholds.expiry_entry_keys)",
        "()",
        f"{REPLICAS}::test_primary_deletes_expired_keys_in_background",
    ),
    "late": Mutant(
        "PrimaryElection._random_jitter",
        "self._settings.thresholds.backoff_jitter_ms",
        "600",
        f"{LEASES}::test_writes_resume",
    ),
    "from-the-beginning": Mutant(
        "Follower._rebuild",
        "progress.generation != generation or not await self._restore_snapshot(snapshot)",
        "progress.generation != generation",
        f"{SNAPSHOTS}::test_restarted_nodes_restore_the_newest_snapshot",
    ),
    "unconfirmed": Mutant(
        "Follower._become_ready_if_caught_up",
        "self._unconfirmed_snapshot is not None",
        "False",
        f"{SNAPSHOTS}::test_inconsistent_snapshot_is_detected_by_the_log_checksum",
    ),
    "leader-forgotten": Mutant(
        "Follower._restore_snapshot",
        "self._election.leader = found.leader",
        "pass",
        f"{TRIMMING}::test_replica_restored_from_a_snapshot_knows_the_primary",
    ),
    "skips": Mutant(
        "Follower._apply_leadership_entry",
        "version > self._settings.engine_version",
        "False",
        f"{SNAPSHOTS}::test_older_node_stops_at_the_first_entry_of_a_newer_engine_version",
    ),
    "keeps-the-longer-promise": Mutant(
        "Lease._send_renewal",
        "min(self.until, end)",
        "self.until",
        f"{SLICES}::test_shorter_lease_applies_before_renewal_is_sent",
    ),
    "waits-as-usual": Mutant(
        "PrimaryElection.observe_leadership_entry",
        "self._observed_lease_ms = renewed_ms or self._settings.lease_ms",
        "pass",
        f"{SLICES}::test_the_lease_outlasts",
    ),
    "first-lease": Mutant(
        "PrimaryElection.observe_leadership_entry",
        "self.leader = node\nself._observed_lease_ms = lease_ms or self._settings.lease_ms",
        "self.leader = node",
        f"{SLICES}::test_replicas_respect_the_first_lease_duration_announced_by_the_primary",
    ),
    "all-into-the-log": Mutant(
        "AppendPipeline.is_full",
        "self.under_way >= self._window.size",
        "False",
        f"{SLICES}::test_pipeline_log_backlog_is_bounded",
    ),
    "a-hole-in-the-middle": Mutant(
        "AdmissionControl.reject",
        "session.close()",
        "pass",
        f"{LEASES}::test_a_command_waits_for_a_late_lease_renewal",
    ),
    "invalidated-never": Mutant(
        "Execution.log_outcome",
        "self._node.caches.invalidate_written_keys(session, outcome)",
        "pass",
        f"{CACHES}::test_invalidations_for_earlier_writes_precede_each_reply",
    ),
    "caches-outlast-the-lease": Mutant(
        "Node._cache_validity_token",
        "shard.serves()",
        "True",
        f"{CACHES}::test_caches_are_emptied_before_another_node",
    ),
    "caches-outlast-a-move": Mutant(
        "Node._cache_validity_token",
        "(tuple(shard.slots.ranges), tuple(self.routing.frozen))",
        "()",
        f"{CACHES}::test_caches_are_emptied_before_another_shard",
    ),
    "functions-shown-early": Mutant(
        "Execution.reply_when_committed",
        "max(position, self._tracker.functions)",
        "position",
        f"{SCRIPTS}::test_function_library_is_hidden_until_commit_and_may_be_lost_in_failover",
    ),
    "half-a-script": Mutant(
        "ScriptRunner._enforce_time_limits",
        "node.shard.demote()",
        "pass",
        f"{SCRIPTS}::test_writes_of_a_script_that_exceeds_its_time_limit_are_discarded",
    ),
    "pauses-in-a-move": Mutant(
        "ScriptRunner.wait_until_finished",
        "self.running is not None",
        "False",
        f"{SCRIPTS}::test_slot_migration_never_copies_partial_effects_of_a_script",
    ),
    "impatient": Mutant(
        "Lease.is_in_doubt",
        "0 <= late_ns < spare_ms * NS_PER_MS",
        "False",
        f"{LEASES}::test_a_command_waits_for_a_late_lease_renewal",
    ),
}
