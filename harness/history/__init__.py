"""Histories: operations, events, data derived from both, and the files of a run.

Modules:
    operations: The operations that clients and the nemesis invoke.
    events: All other entries of a history, as typed structs.
    files: Reads and writes history files.
    record: The contents of test.json and hashes.json.
    results: The contents of results.json.
    recorded: A history with derived data, each item computed once.
    columns, table: Operations as arrays of numbers, and queries over them.
    faults, fault_timeline, fault_table: The facts and the times of faults.
    event_types, schema: The parts of `events`, and of `record` and `results`.
    values, server_logs: Interpret single operations, and the logs of servers.
    migrations: Upgrades older formats.
"""

from harness.history.files import LINE_BYTES_MAX, HistoryWriter, encode, read_history
from harness.history.operations import NEMESIS, History, Op, OpType, Pair

__all__ = [
    "LINE_BYTES_MAX",
    "NEMESIS",
    "History",
    "HistoryWriter",
    "Op",
    "OpType",
    "Pair",
    "encode",
    "read_history",
]
