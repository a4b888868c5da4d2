"""Mutants of the components that a node builds on: client sessions, the engine and clocks."""

from __future__ import annotations

from tests.targets.memorydb_py.mutants.mutant import Mutant

WRITES = "node/test_writes.py"
LEASES = "node/test_leases.py"
REPLICAS = "node/test_replicas.py"
SLICES = "node/test_slices.py"
BAD_INPUT = "node/test_bad_input.py"
BLOCKING = "node/test_blocking_beside_redis.py"

MUTANTS = {
    "out-of-order": Mutant(
        "Session.send",
        "position <= server.committed and not parked",
        "position <= server.committed",
        f"{WRITES}::test_replies_keep_their_order",
    ),
    "held-back": Mutant(
        "Session.send",
        "position <= server.committed and not parked",
        "position <= server.committed and not parked and len(self._todo) < 2",
        f"{WRITES}::test_replies_keep_their_order",
    ),
    "absence": Mutant(
        "Call._drop",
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
        "call.instead((b'SET', key, value, b'PXAT', b'%d' % expiry_ms))",
        "pass",
        f"{REPLICAS}::test_a_key_that_was_absent",
    ),
    "moves": Mutant(
        "keys._time",
        "seconds, ms = divmod(call.time_ms, 1000)",
        "call.time_ms += 1\nseconds, ms = divmod(call.time_ms, 1000)",
        f"{REPLICAS}::test_time_stands_still",
    ),
    "all-at-once": Mutant(
        "SessionScheduler.over",
        "now >= self._end_ns or (now >= self._share_end_ns and bool(self._waiting))",
        "False",
        f"{SLICES}::test_a_long_pipeline",
    ),
    "no-shares": Mutant(
        "SessionScheduler.over",
        "now >= self._share_end_ns and bool(self._waiting)",
        "False",
        f"{SLICES}::test_many_clients",
    ),
    "unread-without-bound": Mutant(
        "Session.full",
        "self._unread or self.out_bytes >= WRITE_BYTES or self._parked_bytes > UNSENT_BYTES_MAX",
        "False",
        f"{BAD_INPUT}::test_the_commands_of_a_client",
    ),
    "limits-of-nobody": Mutant(
        "OutputLimit.exceeded",
        "self.hard and size > self.hard",
        "False",
        f"{BAD_INPUT}::test_a_client_with_too_many",
    ),
    "type-of-the-key": Mutant(
        "Call.awaited",
        "self.context.resumed and type(value) is not kind",
        "False",
        f"{BLOCKING}::test_blocked_clients",
    ),
}
