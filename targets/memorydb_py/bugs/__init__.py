"""Deliberate bugs of the reference MemoryDB (`--bug NAME`).

`targets.bugs` explains how one is enabled.

Each bug breaks one rule of docs/design/memorydb-rules.md or docs/design/transaction-log.md, as an
oversight might, and does nothing else. `harness selftest` hunts the bugs from outside, by runs with
faults, to measure what the harness detects. (The mutants in tests/targets/memorydb_py break the
same kind of rule, but for targeted tests.) A bug calls `hit`, which counts it as triggered, only
when it changes the behaviour, because a run that never triggered the bug proves nothing about the
checkers.
"""

from targets.bugs import Bugs
from targets.memorydb_py.bugs import log, native, replies, roles, slot_migration, snapshots
from targets.servers.fast_path import AVAILABLE as HAS_NATIVE_PATH

BUGS = Bugs()
for _each in (replies, roles, log, snapshots, slot_migration):
    BUGS.update(_each.BUGS)
if HAS_NATIVE_PATH:
    BUGS.update(native.BUGS)
