"""Mutants of the reference's node: reply tracking, leases, elections, replicas and scripts."""

from __future__ import annotations

from tests.targets.memorydb_py.mutants.mutant import Mutant

WRITES = "node/test_writes.py"
LEASES = "node/test_leases.py"
REPLICAS = "node/test_replicas.py"
TRIMMING = "snapshots/test_trimming.py"
SNAPSHOTS = "snapshots/test_snapshots.py"
CACHES = "node/test_caches.py"
SCRIPTS = "node/test_scripts.py"
SLICES = "node/test_slices.py"

MUTANTS = {
    "checksum-unchecked": Mutant(
        "Follower._verify_checksum",
        "wanted == checksum",
        "True",
        f"{LEASES}::test_a_byte_that_changed",
    ),
    "early": Mutant(
        "Execution.answer",
        "session.reply(reply, position)",
        "session.reply(reply)",
        f"{WRITES}::test_a_write_is_answered",
    ),
    "no-deletes": Mutant(
        "Execution.settle",
        "effects: Sequence[Command] = outcome.effects",
        "effects: Sequence[Command] = [e for e in outcome.effects if e[0] != b'DEL']",
        f"{WRITES}::test_what_goes_to_the_log",
    ),
    "apart": Mutant(
        "Execution.settle",
        "position = self._appends.write(effects, outcome.writes)",
        "for effect in effects:\n    position = self._appends.write([effect], outcome.writes)",
        f"{WRITES}::test_a_transaction_or_script",
    ),
    "no-op": Mutant(
        "Execution.settle",
        "self._tracker.position(outcome.reads)",
        "0",
        f"{WRITES}::test_answers_that_show",
    ),
    "first-key-only": Mutant(
        "Tracker.position",
        "max((dirty.get(key, 0) for key in keys), default=0)",
        "next((dirty.get(key, 0) for key in keys), 0)",
        f"{WRITES}::test_a_command_waits_for_each",
    ),
    "everything": Mutant(
        "Tracker.position",
        "max((dirty.get(key, 0) for key in keys), default=0)",
        "self.last",
        f"{WRITES}::test_a_command_waits_for_each",
    ),
    "strings": Mutant(
        "FastReads.answer",
        "command[0] != b'GET' or len(command) != 2 or command[1] in dirty",
        "command[0] != b'GET' or len(command) != 2",
        f"{WRITES}::test_read_of_deleted_key_waits_for_commit",
    ),
    "keyless": Mutant(
        "Execution.settle",
        "self._tracker.last",
        "0",
        f"{WRITES}::test_reads_without_a_key",
    ),
    "first-commit": Mutant(
        "Tracker.commit",
        "dirty.get(key) == at",
        "key in dirty",
        f"{WRITES}::test_a_key_that_is_written_again",
    ),
    "watch-nil": Mutant(
        "TransactionExecutor.exec",
        "session.reply(NIL_ARRAY, self._tracker.position(watched))",
        "session.reply(NIL_ARRAY)",
        f"{WRITES}::test_exec_waits",
    ),
    "reads-of-exec": Mutant(
        "TransactionExecutor._execute_all",
        "node.execution.answer(session, replies, whole, after)",
        "node.execution.settle(session, whole)\nsession.reply(replies)",
        f"{WRITES}::test_exec_waits",
    ),
    "declared-only": Mutant(
        "Execution.settle",
        "self._tracker.position(outcome.reads)",
        "0 if session and session.last_command == 'EVAL' else self._tracker.position(outcome.reads)",
        f"{WRITES}::test_scripts_wait",
    ),
    "woken-early": Mutant(
        "Blocking.serve_all",
        "execution.answer(session, reply, outcome, read)",
        "execution.settle(session, outcome)\nsession.reply(reply)",
        f"{WRITES}::test_unblocked_client_waits_for_push_and_pop_to_commit",
    ),
    "stalls": Mutant(
        "Admission.overloaded",
        "self._node.waiting_replies() >= limit or self._tracker.waiting >= limit",
        "self._node.waiting_replies()",
        f"{WRITES}::test_other_work",
    ),
    "unbounded": Mutant(
        "Admission.overloaded",
        "self.serving and (self._node.waiting_replies() >= limit or self._tracker.waiting >= limit)",
        "False",
        f"{WRITES}::test_writes_beyond_max_waiting_get_tryagain",
    ),
    "demoted-keeps": Mutant(
        "Follower._rebuild",
        "self._engine.clear()",
        "None",
        f"{LEASES}::test_what_is_not_committed",
    ),
    "goes-on": Mutant(
        "Appends._acknowledged",
        "self._failed()",
        "None",
        f"{LEASES}::test_a_primary_whose_append",
    ),
    "error": Mutant(
        "Node.demoted",
        "session.abort()",
        "session._parked.clear()\nsession.reply(UNBLOCKED)",
        f"{LEASES}::test_a_primary_whose_append",
    ),
    "executed": Mutant(
        "Execution.execute",
        "if not self._admission.admits(session, command, spec):\n    return",
        "if self._admission.overloaded():\n    self.settle(session, self._engine.execute(command, self.now()))\nif not self._admission.admits(session, command, spec):\n    return",
        f"{WRITES}::test_writes_beyond_max_waiting_get_tryagain",
    ),
    "unlooked-at": Mutant(
        "Node.handle",
        "self.admission.check_lease()",
        "pass",
        f"{LEASES}::test_requests_queued_during_primary_pause_get_no_stale_reply",
    ),
    "from-the-answer": Mutant(
        "Lease._extend",
        "self._prolong(min([end, *self._pending_expiries]))",
        "self.until = self._host.lease_ns() + self._settings.lease_ms * 3 * MS",
        f"{LEASES}::test_requests_queued_during_primary_pause_get_no_stale_reply",
    ),
    "no-end": Mutant(
        "Shard.serves",
        "self._host.lease_ns() < self.lease.until",
        "self.lease.until > 0",
        f"{LEASES}::test_a_primary_without_its_log",
    ),
    "hasty": Mutant(
        "Election.may_campaign",
        "self._settings.backoff_of(self._promised_ms) * MS + self._jitter",
        "self._settings.lease_ms * MS // 2",
        f"{LEASES}::test_replica_waits_full_backoff_before_campaigning",
    ),
    "unobserved": Mutant(
        "Election.observe",
        "self._observed, self._waived = (self._host.lease_ns(), False)",
        "self._waived = False",
        f"{LEASES}::test_replica_waits_full_backoff_before_campaigning",
    ),
    "settings-unchecked": Mutant(
        "Settings.check",
        "self.backoff_ms < low",
        "False",
        f"{LEASES}::test_backoff_is_longer",
    ),
    "received-only": Mutant(
        "Election.campaign",
        "tail != progress.id or applied != tail or progress.generation != generation",
        "progress.generation != generation",
        f"{LEASES}::test_only_caught_up_replica_campaigns",
    ),
    "two-leaders": Mutant(
        "Election.campaign",
        "self._observed = self._host.lease_ns()\nreturn None",
        "pass",
        f"{LEASES}::test_of_five",
    ),
    "from-memory": Mutant(
        "Follower._rebuild",
        "self._log.follow(progress.n, self._apply, self._on_trimmed)\ntail = await self._log.tail()",
        "tail = await self._log.tail()\nself._log.follow(tail.n, self._apply, self._on_trimmed)",
        f"{LEASES}::test_one_fresh_node",
    ),
    "serves-on": Mutant(
        "Shard.stop_serving",
        "self.role = 'releasing'\nself.lease.end()",
        "pass",
        f"{LEASES}::test_planned_failover_loses_no_writes",
    ),
    "waits": Mutant(
        "Election.observe",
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
        "Shard._keep_lease",
        'self._host.log("role: the lease ended long ago and can\'t be renewed")',
        "raise SystemExit(1)",
        f"{LEASES}::test_shard_recovers_without_loss_after_log_outage",
    ),
    "anybody": Mutant(
        "Admission.redirect",
        "session.readonly and reads and (shard.role == 'replica') and (not foreign)",
        "not spec.write and shard.role == 'replica'",
        f"{REPLICAS}::test_reads_of_replicas",
    ),
    "too-early": Mutant(
        "Admission.redirect",
        "None if shard.follower.ready else LOADING",
        "None",
        f"{REPLICAS}::test_a_replica_that_starts",
    ),
    "own-clock": Mutant(
        "Execution.execute",
        "outcome = self._engine.execute(command, context)",
        "context.mask = True\noutcome = self._engine.execute(command, context)",
        f"{REPLICAS}::test_a_replicas_clock",
    ),
    "comes-back": Mutant(
        "Expiry._next_expired_keys",
        "node.engine.keys.due(node.time_ms(), MAX_EXPIRED_KEYS_PER_ENTRY)",
        "()",
        f"{REPLICAS}::test_primary_deletes_expired_keys_in_background",
    ),
    "late": Mutant(
        "election.JITTER_MS",
        "60",
        "600",
        f"{LEASES}::test_writes_resume",
    ),
    "from-the-beginning": Mutant(
        "Follower._rebuild",
        "progress.generation != generation or not await self._restore_snapshot(found)",
        "progress.generation != generation",
        f"{SNAPSHOTS}::test_nodes_begin_with",
    ),
    "unconfirmed": Mutant(
        "Follower._check_ready",
        "self._restored is not None",
        "False",
        f"{SNAPSHOTS}::test_a_snapshot_that_is_wrong",
    ),
    "leader-forgotten": Mutant(
        "Follower._restore_snapshot",
        "self._election.leader = found.leader",
        "pass",
        f"{TRIMMING}::test_a_replica_that_began",
    ),
    "skips": Mutant(
        "Follower._observe",
        "version > self._settings.engine_version",
        "False",
        f"{SNAPSHOTS}::test_an_older_node",
    ),
    "keeps-the-longer-promise": Mutant(
        "Lease._extend",
        "min(self.until, end)",
        "self.until",
        f"{SLICES}::test_shorter_lease_applies_before_renewal_is_sent",
    ),
    "waits-as-usual": Mutant(
        "Election.observe",
        "self._promised_ms = renewed_ms or self._settings.lease_ms",
        "pass",
        f"{SLICES}::test_the_lease_outlasts",
    ),
    "first-lease": Mutant(
        "Election.observe",
        "self.leader = node\nself._promised_ms = lease_ms or self._settings.lease_ms",
        "self.leader = node",
        f"{SLICES}::test_the_first_lease",
    ),
    "all-into-the-log": Mutant(
        "Appends.is_full",
        "self.under_way >= self._window.size",
        "False",
        f"{SLICES}::test_pipeline_log_backlog_is_bounded",
    ),
    "a-hole-in-the-middle": Mutant(
        "Admission.refuse",
        "session.close()",
        "pass",
        f"{LEASES}::test_a_command_waits_for_a_renewal",
    ),
    "invalidated-never": Mutant(
        "Execution.settle",
        "self._node.caches.wrote(session, outcome)",
        "pass",
        f"{CACHES}::test_invalidations_for_earlier_writes_precede_each_reply",
    ),
    "caches-outlast-the-lease": Mutant(
        "Node._authority",
        "shard.serves()",
        "True",
        f"{CACHES}::test_caches_are_emptied_before_another_node",
    ),
    "caches-outlast-a-move": Mutant(
        "Node._authority",
        "(tuple(shard.slots.ranges), tuple(self.routing.frozen))",
        "()",
        f"{CACHES}::test_caches_are_emptied_before_another_shard",
    ),
    "functions-shown-early": Mutant(
        "Execution.answer",
        "max(position, self._tracker.functions)",
        "position",
        f"{SCRIPTS}::test_function_library_is_hidden_until_commit_and_may_be_lost_in_failover",
    ),
    "half-a-script": Mutant(
        "Scripts._watch",
        "node.shard.demote()",
        "pass",
        f"{SCRIPTS}::test_a_script_that_has_written",
    ),
    "pauses-in-a-move": Mutant(
        "RunningScript.__init__",
        "not node.shard.moves.under_way",
        "True",
        f"{SCRIPTS}::test_a_move_of_slots",
    ),
    "impatient": Mutant(
        "Lease.is_in_doubt",
        "0 <= late_ns < spare_ms * MS",
        "False",
        f"{LEASES}::test_a_command_waits_for_a_renewal",
    ),
}
