"""A number that selects another code path in the reference is a threshold, not a constant."""

import ast
from pathlib import Path

import pytest

from targets.memorydb_py.thresholds import DEFINITIONS

TARGETS = Path(__file__).resolve().parents[2] / "targets"
PACKAGES = ("memorydb_py", "servers", "engine")
NOT_IN_A_SERVER = (
    "memorydb_py/audit/",
    "memorydb_py/bugs/",
    "memorydb_py/configuration.py",
    "memorydb_py/log/inspect.py",
    "memorydb_py/operator.py",
    "memorydb_py/split_brain.py",
    "memorydb_py/target.py",
    "memorydb_py/topology.py",
    "engine/models/",
    "engine/frozen_state.py",
    "engine/history_encoding.py",
    "engine/value_summary.py",
    "engine/serialization/aof_rewrite.py",
    "memorydb_py/simulated/",
)
# The numeric constants that are not thresholds, as `module.NAME`, by reason.
CONSTANTS = {
    "a tuning value of the process, which selects no path in the server": """
        __main__.PROBE_BYTES __main__.GC_THRESHOLD_OBJECTS __main__.BACKLOG
        __main__.GC_FREEZE_OBJECTS
        disk_writability._PROBE_BYTES functions.MAX_CACHED_LIBRARIES interpreter.MAX_GARBAGE_BYTES
    """,
    "it only advances work that the first read of any sorted set would do": """
        values.EAGER_ORDER_MEMBERS
    """,
    "it only delays the next snapshot, as a larger value of `snapshots` does": """
        schedule.PAUSE_BYTES_PER_S
    """,
    "safety depends on the value": """
        settings.BACKOFF_MARGIN_MS snapshotter.RETAINED_SNAPSHOTS
    """,
    "only real processes use it": """
        object_store.ABANDONED_AFTER_S object_store.FSYNC_BYTES fast_path.COALESCING_DELAY_S
        fast_path.MAX_NATIVE_REQUEST_BYTES fast_path.MAX_COALESCED_EVENTS
        appends.FAST_PATH_DELAY_CLIENTS appends.FAST_PATH_FULL_BATCH_CLIENTS
    """,
    "a low `heavy-load-record-bytes` selects the same path": """
        replication.SUSTAINED_BYTES_PER_S replication.SUSTAINED_EXCESS_BYTES
    """,
    "it affects only diagnostics": """
        connections.MAX_LEADERLESS_CHECKS enforcement.MAX_ACL_LOG_ENTRIES
        enforcement.MAX_ACL_LOG_FIELD_BYTES enforcement.ACL_LOG_MERGE_WINDOW_MS
        enforcement.ACL_LOG_MERGE_WINDOW_ENTRIES information.PERCENTILES monitoring.MAX_BAR_WIDTH
        monitoring.SLOWLOG_MAX_ARGS monitoring.SLOWLOG_MAX_ARG_BYTES monitoring.MAX_LATENCY_SAMPLES
        monitoring.NEVER_NS statistics.RATE_SAMPLES statistics.ERROR_CODES_MAX
        connection.MAX_POSITIONS
    """,
    "nodes share a Lua interpreter; `script-reply-elements` causes the same pause": """
        interpreter.LONG_CALL_UNITS libraries.LARGE_ELEMENTS libraries.LARGE_BYTES
    """,
    "it selects the Lua pattern matcher, which has its own tests and no distributed state": """
        interpreter.MAX_PATTERN_STEPS
    """,
    "a factor in an estimate of work, which is compared with a threshold or an option": """
        admission.BYTES_PER_ELEMENT appends.ENTRY_OVERHEAD_BYTES imports.MIN_BYTES_PER_ELEMENT
        node.MAX_FAST_COMMAND_NS scripts.COMMANDS_PER_PAUSE cost_rules.STRING_CHUNK_BYTES
        cost_rules.ELEMENT_NS cost_rules.PROBE_NS libraries.TABLE_COST
    """,
    "a limit that rejects input, so a lower value would fail correct clients": """
        wire.FRAME_BYTES_MAX wire.MAX_UNAUTHENTICATED_BYTES clients.PAUSE_MS_MAX
        tracking.PREFIXES_MAX object_store.MAX_MESSAGE_BYTES session.REQUEST_BYTES_MAX
        strings.MAX_NUMBER_BYTES strings.MAX_STRING_BYTES conversion.MAX_DEPTH
        functions.MAX_LOAD_UNITS functions.MAX_LOAD_NS functions.MAX_LOAD_BYTES
        interpreter.MAX_MEMORY_BYTES interpreter.MAX_SOURCE_BYTES libraries.MAX_ELEMENTS
        libraries.MAX_BYTES libraries.MAX_FORMAT_BYTES libraries.MAX_DEPTH
        libraries.MAX_MSGPACK_DEPTH scripts.MAX_UNITS scripts.MAX_SECONDS
    """,
    "a period, delay or timeout of at most a second, which elapses in a short run": """
        election.ELECTION_TIMEOUT_S election.ELECTION_STAGGER_S election.CONTACT_TIMEOUT_S
        election.VOTE_SAVES_PER_ELECTION leader.HEARTBEAT_INTERVAL_S
        replication.COMMIT_PIGGYBACK_DELAY_S replication.HEAVY_LOAD_DELAY_S
        replication.MAX_SINGLE_FOLLOWER_S replica.TICK_INTERVAL_S replica.FOLLOWER_SLEEP_S
        service.HEARTBEAT_INTERVAL_S service.IDLE_TIMEOUT_S connections.CHECK_INTERVAL_S
        connections.PING_INTERVAL_S meta.SAVE_RETRY_DELAY_S wire.AUTH_TIMEOUT_S
        wire.RECONNECT_DELAY_S wire.CONNECT_TIMEOUT_S appends.BATCH_DELAY_S
        appends.COMMIT_DELAY_PER_CLIENT_NS appends.MAX_COMMIT_DELAY_NS expiry.EXPIRY_INTERVAL_S
        expiry.CYCLES_PER_CLIENT_CHECK coordinator.ANNOUNCE_INTERVAL_S
        coordinator.IDLE_POLL_INTERVAL_S exports.POLL_INTERVAL_S jobs.RETRY_DELAY_S
        shard.ROLE_CHECK_INTERVAL_S recovery.RETRY_DELAY_S snapshotter.POLL_INTERVAL_S
    """,
    "clients can observe it, so it must be as in Redis": """
        session.LIMIT_EXEMPT_BYTES field_expiry.MAX_EXPIRY_MS hyperloglog.MAX_SPARSE_BYTES
        hyperloglog.MAX_SPARSE_VALUE objects.SHARED_INTEGERS stream_groups.EXAMINED_PER_CLAIM
        stream_groups.DEFAULT_CLAIM_COUNT stream_info.DEFAULT_FULL_COUNT
        stream_reads.DEFAULT_BLOCKED_COUNT streams.MAX_TRIMMED_BLOCKS encodings.MAX_EMBSTR_BYTES
        encodings.MAX_LISTPACK_BYTES encodings.EMPTY_LISTPACK_BYTES
    """,
    "a format, code, version, unit or mathematical constant": """
        messages.NOOP messages.MEMBERS messages.ENTRIES format_conversion._CRC_POLYNOMIAL
        meta.STORAGE_FORMAT meta._FORMAT_FIELD_INDEX records.HEADER_BYTES records.TRAILER_BYTES
        admission.FUNCTIONS_MIN_VERSION migration._NODE_ID_LENGTH subscriptions._ALL_ARGS_KEY_SPEC
        lease.NS_PER_MS lease.LONG_LEASES_MIN_VERSION exports.MIGRATION_MIN_VERSION
        settings.ENGINE_VERSION ownership.EVERY_SLOT snapshot.NEWEST_FORMAT
        commands._FIELD_EXPIRY_SINCE field_expiry.MISSING
        field_expiry.CONDITION_NOT_MET field_expiry.DONE field_expiry.DELETED geohash.LONGITUDE_MAX
        geohash.LATITUDE_MAX geohash.EARTH_RADIUS_M geohash.BITS_PER_COORDINATE
        hyperloglog.INDEX_BITS hyperloglog.REGISTERS hyperloglog.HEADER_BYTES hyperloglog.DENSE
        hyperloglog.SPARSE hyperloglog._ALPHA_INF hyperloglog._MURMUR_MULTIPLIER hyperloglog._MASK
        objects.KEY_AT_TWO stream_references.ABSENT stream_references.DELETED
        stream_references.REFERENCED streams.UINT64 functions.RDB_OPCODE parsing.INT64
        listpack.HEADER_BYTES rdb.VERSION rdb.MAX_READABLE_VERSION rdb.STRING rdb.LIST rdb.SET
        rdb.ZSET rdb.HASH rdb.ZSET_2 rdb.SET_INTSET rdb.STREAM_1 rdb.HASH_LISTPACK rdb.ZSET_LISTPACK
        rdb.LIST_QUICKLIST rdb.STREAM_2 rdb.SET_LISTPACK rdb.STREAM_3 rdb._PLAIN_NODE rdb_file._AUX
        rdb_file._RESIZE rdb_file._EXPIRES_MS rdb_file._EXPIRES_S rdb_file._SELECT rdb_file._END
        rdb_file._FREQUENCY rdb_file._IDLE table.NO_KEYS table.ONE table.ALL values.FIRST_ID
        values.LAST_ID values.COUNT_MAX version.OLDEST
    """,
}


def is_numeric(value: ast.expr | None) -> bool:
    match value:
        case ast.Constant():
            return type(value.value) in (int, float)
        case ast.BinOp():
            return is_numeric(value.left) or is_numeric(value.right)
        case ast.Tuple():
            return any(map(is_numeric, value.elts))
    return False


def numeric_constants(source: str) -> set[str]:
    return {
        name.id
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Assign | ast.AnnAssign) and is_numeric(node.value)
        for name in ast.walk(node)
        if isinstance(name, ast.Name) and isinstance(name.ctx, ast.Store) and name.id.isupper()
    }


def server_files() -> list[Path]:
    paths = [path for package in PACKAGES for path in (TARGETS / package).rglob("*.py")]
    return [p for p in paths if not p.relative_to(TARGETS).as_posix().startswith(NOT_IN_A_SERVER)]


@pytest.mark.slow
def test_every_numeric_constant_has_a_reason_not_to_be_a_threshold() -> None:
    found = {
        f"{p.stem}.{name}" for p in server_files() for name in numeric_constants(p.read_text())
    }
    listed = {name for names in CONSTANTS.values() for name in names.split()}
    assert not found - listed, "add a field to Thresholds, or list the constant with its reason"
    assert not listed - found, "remove these names from CONSTANTS"


def test_every_form_of_numeric_constant_is_found() -> None:
    source = "A = 1 << 20\nB: Final = 0.5\nC, D = 1, 2\nclass K:\n    _E = A // 2\nF = 'x'\ng = 1"
    assert numeric_constants(source) == {"A", "B", "C", "D", "_E"}


def test_every_threshold_is_read_by_a_server() -> None:
    text = "".join(path.read_text() for path in server_files())
    assert [
        name for name in DEFINITIONS if f"thresholds.{name.replace('-', '_')}" not in text
    ] == []
