"""Mutants of the components that a node builds on: client sessions, the engine and clocks."""

from tests.targets.memorydb_py.mutants.mutant import Mutant

WRITES = "node/test_writes.py"
LEASES = "node/test_leases.py"
REPLICAS = "node/test_replicas.py"
SLICES = "node/test_time_slicing.py"
BAD_INPUT = "node/test_bad_input.py"
BLOCKING = "node/test_blocking_against_redis.py"

MUTANTS = {
    "out-of-order": Mutant(
        "Session.send",
        "position <= server.committed and not parked",
        "position <= server.committed",
        f"{WRITES}::test_replies_keep_their_order_and_are_sent_as_early_as_possible",
    ),
    "held-back": Mutant(
        "Session.send",
        "position <= server.committed and not parked",
        "position <= server.committed and not parked and len(self._pending_commands) < 2",
        f"{WRITES}::test_replies_keep_their_order_and_are_sent_as_early_as_possible",
    ),
    "absence": Mutant(
        "Call._delete_stored_key",
        "self.writes[key] = None",
        "pass",
        f"{WRITES}::test_read_of_deleted_key_waits_for_commit",
    ),
    "wall-clock": Mutant(
        "SimulatedHost.lease_ns",
        "self._process.machine.clock.count",
        "self._process.machine.clock.wall",
        f"{LEASES}::test_wall_clock_jumps_do_not_affect_leases",
    ),
    "relative": Mutant(
        "strings._set_expiry",
        "call.propagate_instead((b'SET', key, value, b'PXAT', b'%d' % expiry_ms))",
        "pass",
        f"{REPLICAS}::test_expired_key_does_not_reappear_after_failover",
    ),
    "moves": Mutant(
        "keys._time",
        "seconds, ms = divmod(call.time_ms, 1000)",
        "call.time_ms += 1\nseconds, ms = divmod(call.time_ms, 1000)",
        f"{REPLICAS}::test_time_stands_still",
    ),
    "all-at-once": Mutant(
        "SessionScheduler.over",
        "now >= self._slice_end_ns or (now >= self._quantum_end_ns and bool(self._waiting))",
        "False",
        f"{SLICES}::test_a_long_pipeline_does_not_starve_other_clients",
    ),
    "no-shares": Mutant(
        "SessionScheduler.over",
        "now >= self._quantum_end_ns and bool(self._waiting)",
        "False",
        f"{SLICES}::test_many_pipelining_clients_share_a_time_slice",
    ),
    "unread-without-bound": Mutant(
        "Session.is_output_full",
        "self._writing_paused or self.out_bytes >= self._thresholds.reply_batch_bytes or self._parked_bytes > self._thresholds.unsent_bytes",
        "False",
        f"{BAD_INPUT}::test_commands_are_paused_while_a_client_reads_no_replies",
    ),
    "limits-of-nobody": Mutant(
        "OutputLimit.exceeded",
        "self.hard and size > self.hard",
        "False",
        f"{BAD_INPUT}::test_a_client_with_too_many",
    ),
    "type-of-the-key": Mutant(
        "Call.lookup_for_blocking",
        "self.context.resumed and type(value) is not kind",
        "False",
        f"{BLOCKING}::test_blocked_clients_get_the_same_replies_as_from_redis",
    ),
}
