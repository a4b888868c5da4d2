"""The bugs of released versions that checkers excuse or workloads avoid.

If the release with a fix is unknown, a range ends at a later release, which may excuse too much.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal, NamedTuple

from harness.redis.version import Version

# `aof` is a replayed log of commands, and `aof-rewrite` a file rewritten without an RDB preamble.
# `model` compares replies with those of a correct server.
Comparison = Literal["replica", "rdb", "aof", "aof-rewrite", "model"]
_Strings = tuple[str, ...]  # a command, or the path to a part of a key

_PROPAGATION: Final[tuple[Comparison, ...]] = ("replica", "aof")
_FIRST_UNTESTED: Final = {"redis": "8.9", "valkey": "9.2"}
_UNFIXED: Final = {product: f"..{release}" for product, release in _FIRST_UNTESTED.items()}
_ALL_VERSIONS: Final = {"redis": "..", "valkey": ".."}
_WATCH_PAGE: Final = "docs/findings/wait-and-watch.md"
_DELIVERIES: Final = (
    "consumers",
    "pending",
    "delivery-count",
    "delivery-time",
    "last-delivered-id",
    "entries-read",
    "lag",
    "pel-count",
    "nacked-count",
    "consumer pel-count",
    "consumer pending",
)
_KVROCKS: Final = {"kvrocks": "..2.15"}  # later versions are untested, so they get no excuse
_KVROCKS_PAGE: Final = "docs/findings/kvrocks.md"
_REPLIES_PAGE: Final = "docs/findings/wrong-replies.md"
_GEO_SEARCHES: Final = (
    "GEORADIUS",
    "GEORADIUS_RO",
    "GEORADIUSBYMEMBER",
    "GEORADIUSBYMEMBER_RO",
    "GEOSEARCH",
    "GEOSEARCHSTORE",
)
_SUBNORMAL: Final = re.compile(r"[-(\d.]+E-3[12]\d")


class Symptom(NamedTuple):
    """A kind of wrong reply.

    Attributes:
        reply: A regular expression for the start of the wrong reply, or of its wrong part, in RESP.
        field: The field of XINFO that is wrong; empty for any part of the reply.
        commands: The commands that may return the reply; empty for any command.
    """

    reply: bytes
    field: str = ""
    commands: _Strings = ()


_OK: Final = Symptom(rb"\+OK\r")
_NIL: Final = Symptom(rb"\$-1|_")


@dataclass(frozen=True, kw_only=True, eq=False)
class KnownBug:
    """A known bug or limitation of a server.

    Attributes:
        reference: The upstream issue or pull request.
        versions: By product, the affected ranges as `FIRST..FIXED`. `FIRST` may be empty. For an
            unfixed bug, `FIXED` is the first untested release, so that a later fix is verified.
        comparisons: The comparisons that the bug disturbs. Differential runs ignore it if empty.
        aspects: The aspects of a key in which a copy may differ. If a bug has commands but no
            aspects, its effect resembles any other bug, so fuzzers avoid its trigger instead.
        commands: The names of the commands that can cause the difference; empty for any command.
        trigger: Tests whether such a command, in upper case, can cause the difference in a part,
            or in any part if that is empty. None means that every form of the command can.
        symptoms: The wrong replies that the bug explains; empty for any reply.
        has_checkable_replies: Whether rounds that compare only replies may send an avoided trigger.
    """

    id: str
    summary: str
    reference: str
    versions: Mapping[str, str]
    comparisons: tuple[Comparison, ...] = _PROPAGATION
    aspects: tuple[str, ...] = ()
    commands: tuple[str, ...] = ()
    trigger: Callable[[_Strings, _Strings], bool] | None = None
    symptoms: tuple[Symptom, ...] = ()
    has_checkable_replies: bool = False

    @property
    def label(self) -> str:
        return f"{self.id} ({self.reference})"

    def affects(self, version: Version) -> bool:
        return self._end_of_range(version) is not None

    def fixed_by(self, version: Version) -> str:
        """Name a release that lacks this bug of `version`, if one is known.

        An earlier patch release may have the fix too.
        """
        end = self._end_of_range(version)
        is_tested = end and end != _FIRST_UNTESTED.get(version.kind, end)
        return f"{version.kind.capitalize()} {end}" if is_tested else ""

    def _end_of_range(self, version: Version) -> str | None:
        for each in self.versions.get(version.kind, "").split():
            first, fixed = each.split("..")
            if version.is_at_least(first) and not (fixed and version.is_at_least(fixed)):
                return fixed
        return None

    def is_triggered_by(self, command: _Strings, part: _Strings = ()) -> bool:
        """Return whether a command, in upper case, is one of `commands` and meets `trigger`."""
        return command[0] in self.commands and (self.trigger is None or self.trigger(command, part))

    def explains(self, command: str, reply: bytes, field: str) -> bool:
        """Return whether a command's wrong reply is one of the `symptoms`; see `Symptom`."""
        return not self.symptoms or any(
            re.match(each.reply, reply)
            and each.field in ("", field)
            and (not each.commands or command in each.commands)
            for each in self.symptoms
        )

    def excuses(self, version: Version) -> bool:
        """Like `affects`, but any product may imitate what every version of Redis does."""
        return self.versions is _ALL_VERSIONS or self.affects(version)


# --- triggers


def _reaches(magnitude: int, arguments: _Strings) -> bool:
    return any(re.fullmatch(r"-?[0-9]{1,20}", a) and abs(int(a)) >= magnitude for a in arguments)


def _reads_as(command: _Strings, reader: _Strings) -> bool:
    """Test whether XREADGROUP names a group, or a group and a consumer."""
    return any(
        command[at : at + 1 + len(reader)] == ("GROUP", *reader) for at in range(len(command))
    )


def _reads_with_ack(command: _Strings, reader: _Strings) -> bool:
    return _reads_as(command, reader) and "NOACK" not in command


def _reads_history(command: _Strings, entry: _Strings) -> bool:
    if not _reads_as(command, entry[:1]) or "STREAMS" not in command:
        return False
    keys_and_ids = command[command.index("STREAMS") + 1 :]
    return any(id != ">" for id in keys_and_ids[len(keys_and_ids) // 2 :])


# --- copies that differ, and commands to avoid

RELATIVE_TTL: Final = KnownBug(
    id="relative-ttl",
    summary="TTLs are replicated instead of expiry times, so keys expire later on a replica",
    reference="redis 8433",
    versions={"redis": "..7.0"},
    comparisons=("replica",),
    aspects=("expiry",),
)
NOACK_CONSUMER: Final = KnownBug(
    id="noack-consumer",
    summary="a consumer without pending entries is neither propagated nor rewritten",
    reference="redis 7140",
    versions={"redis": "..6.2"},
    comparisons=(*_PROPAGATION, "aof-rewrite"),
    aspects=("consumers",),
)
EMPTY_READ_CONSUMER: Final = KnownBug(
    id="empty-read-consumer",
    summary="a consumer is not propagated if the XREADGROUP that creates it delivers nothing",
    reference="redis 14963",
    versions={"redis": "..8.8", "valkey": "..9.2"},
    aspects=("consumers",),
    commands=("XREADGROUP",),
    trigger=_reads_with_ack,
)
EMPTY_CLAIM_CONSUMER: Final = KnownBug(
    id="empty-claim-consumer",
    summary="a consumer is not propagated if the command that creates it claims nothing",
    reference="redis 6744",
    versions={"redis": "7.2..8.9", "valkey": "..9.2"},
    aspects=("consumers",),
    commands=("XCLAIM", "XAUTOCLAIM"),
    trigger=lambda command, consumer: command[2 : 2 + len(consumer)] == consumer,
)
ENTRIES_READ: Final = KnownBug(
    id="entries-read",
    summary="XREADGROUP propagates a group's entries-read only with NOACK",
    reference="redis 12898",
    versions={"redis": "7.0..7.4", "valkey": "..8.0"},
    aspects=("entries-read",),
    commands=("XREADGROUP",),
    trigger=_reads_with_ack,
)
CAPPED_ENTRIES_READ: Final = KnownBug(
    id="capped-entries-read",
    summary="an entries-read that was set too high is capped at entries-added only in the copy",
    reference="docs/findings/redis-propagation.md",
    versions={"redis": "8.2..8.9"},
    comparisons=(*_PROPAGATION, "aof-rewrite"),
    aspects=("entries-read",),
    commands=("XGROUP", "XSETID"),
    trigger=lambda command, _: "ENTRIESREAD" in command or "ENTRIESADDED" in command,
)
ESTIMATED_COUNTERS: Final = KnownBug(
    id="estimated-counters",
    summary="after an upgrade, each node estimates the stream counters that Redis 6 lacks",
    reference="redis 9127",
    versions={"redis": "..7.0"},
    aspects=("entries-added", "max-deleted-entry-id", "entries-read"),
)
HISTORY_READ: Final = KnownBug(
    id="history-read",
    summary="XREADGROUP does not propagate the redelivery of a consumer's pending entries",
    reference="docs/findings/sort-and-xreadgroup.md",
    versions=_UNFIXED,
    aspects=("delivery-count", "delivery-time"),
    commands=("XREADGROUP",),
    trigger=_reads_history,
)
DELETED_PENDING_ENTRY: Final = KnownBug(
    id="deleted-pending-entry",
    summary="an AOF rewrite drops the pending entries that were deleted from the stream",
    reference="redis 15729",
    versions=_UNFIXED,
    comparisons=("aof-rewrite",),
    aspects=("pending", "consumers"),
)
XDELEX_DELETED_ENTRY: Final = KnownBug(
    id="xdelex-deleted-entry",
    summary="XDELEX DELREF is not propagated if it only removes pending entries",
    reference="redis 15569",
    versions={"redis": "8.2..8.9"},
    aspects=("pending",),
    commands=("XDELEX",),
    trigger=lambda command, _: "DELREF" in command,
)
REWRITTEN_IDMP_COUNTERS: Final = KnownBug(
    id="rewritten-idmp-counters",
    summary="an AOF rewrite does not retain a stream's totals of idempotent writes",
    reference="observed in Redis 8.8.0",
    versions={"redis": "8.6..8.9"},
    comparisons=("aof-rewrite",),
    aspects=("iids-added", "iids-duplicates"),
)
BITFIELD_OVERFLOW_FAIL: Final = KnownBug(
    id="bitfield-overflow-fail",
    summary="if every write of a BITFIELD fails, only the primary pads the string",
    reference="redis 15599",
    versions={"redis": "7.0..8.9", "valkey": "..9.2"},
    commands=("BITFIELD",),
    trigger=lambda command, _: "FAIL" in command,
    has_checkable_replies=True,
)
SORT_TIES: Final = KnownBug(
    id="sort-ties",
    summary="SORT BY ALPHA stores elements of equal weight in the order of a hash table",
    reference="docs/findings/sort-and-xreadgroup.md",
    versions=_UNFIXED,
    commands=("SORT",),
    trigger=lambda command, _: {"BY", "ALPHA", "STORE"} <= set(command),
)
SORT_AFTER_UNDERFLOW: Final = KnownBug(
    id="sort-after-underflow",
    summary="parsing a subnormal score sets errno, which makes a later SORT fail in the copy",
    reference="docs/findings/sort-and-xreadgroup.md",
    versions={"redis": "..8.8", "valkey": "..9.1"},
    commands=(
        "ZADD",
        "ZINCRBY",
        "ZUNIONSTORE",
        "ZINTERSTORE",
        "ZRANGESTORE",
        "ZREMRANGEBYSCORE",
    ),
    trigger=lambda command, _: any(_SUBNORMAL.fullmatch(each) for each in command),
    symptoms=(Symptom(rb"-ERR One or more scores"),),
)
NEGATIVE_LIMIT_OFFSET: Final = KnownBug(
    id="negative-limit-offset",
    summary="a negative LIMIT offset counts from the end in a skiplist, but not in a listpack",
    reference="redis 14043, valkey 4637",
    versions={"redis": "7.4..8.2", "valkey": "8.0..9.2"},
    comparisons=(*_PROPAGATION, "model"),
    commands=(
        "ZRANGE",
        "ZRANGESTORE",
        "ZRANGEBYLEX",
        "ZRANGEBYSCORE",
        "ZREVRANGEBYLEX",
        "ZREVRANGEBYSCORE",
    ),
    trigger=lambda command, _: " LIMIT -" in " ".join(command),
    symptoms=(Symptom(rb"\*[1-9]"), Symptom(rb":[1-9]", commands=("ZRANGESTORE",))),
    has_checkable_replies=True,
)
XSETID_BELOW_DELETED_ID: Final = KnownBug(
    id="xsetid-below-deleted-id",
    summary="XSETID accepts an id below a deleted id, and its rewritten form then fails",
    reference="redis 11444",
    versions={"redis": "7.0..7.2"},
    comparisons=("aof-rewrite",),
    aspects=("last-generated-id", "entries-added", "max-deleted-entry-id"),
    symptoms=(_OK,),
)
# The arguments that crash or hang Kvrocks are withheld, so fuzzers avoid the whole commands.
SORT_CRASH: Final = KnownBug(
    id="sort-missing-weight",
    summary="SORT can crash the server",
    reference=_KVROCKS_PAGE,
    versions=_KVROCKS,
    commands=("SORT", "SORT_RO"),
)
XREVRANGE_CRASH: Final = KnownBug(
    id="xrevrange-without-start",
    summary="XREVRANGE can crash the server",
    reference=_KVROCKS_PAGE,
    versions=_KVROCKS,
    commands=("XREVRANGE",),
)
PIPELINE_AFTER_TIMEOUT: Final = KnownBug(
    id="pipeline-after-timeout",
    summary="after a blocking command times out, the rest of its pipeline is not executed",
    reference=_KVROCKS_PAGE,
    versions=_KVROCKS,
    commands=("BLPOP", "BRPOP", "BLMOVE", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"),
    trigger=lambda command, _: any(each.startswith("0.00") for each in command),
)
STREAM_READ_CRASH: Final = KnownBug(
    id="blocking-read-in-script",
    summary="XREAD or XREADGROUP can crash the server",
    reference=_KVROCKS_PAGE,
    versions=_KVROCKS,
    commands=("XREAD", "XREADGROUP"),
)
GEO_SEARCH_HANG: Final = KnownBug(
    id="negative-radius",
    summary="a geospatial search can fail to return",
    reference=_KVROCKS_PAGE,
    versions=_KVROCKS,
    commands=_GEO_SEARCHES,
)

# --- wrong replies. If a row has no commands, the model recognizes its trigger (`Call.has_bug`).

_reply_bug: Final = partial(KnownBug, comparisons=("model",))
LAG_AFTER_TRIM: Final = _reply_bug(
    id="lag-after-trim",
    summary="the lag of a consumer group counts entries that were trimmed",
    reference="redis 13473",
    versions={"redis": "7.0..8.2", "valkey": "..9.2"},
    aspects=("lag",),
    symptoms=(Symptom(rb":", field="lag"),),
)
LAG_AFTER_DELETE: Final = _reply_bug(
    id="lag-after-delete",
    summary="the lag of a consumer group counts entries that XDEL has deleted",
    reference="redis 13338",
    versions={"redis": "7.0..8.2", "valkey": "..9.2"},
    aspects=("lag",),
    symptoms=(Symptom(rb":", field="lag"),),
)
LAST_ENTRY_AFTER_DELETE: Final = _reply_bug(
    id="last-entry-after-delete",
    summary="XREAD with the id + misses the last entry if a later entry was deleted",
    reference="redis 13632",
    versions={"redis": "7.4..8.2", "valkey": "8.0..9.2"},
    symptoms=(_NIL, Symptom(rb"[*%]")),
)
LAST_ENTRY_OF_NEW_STREAM: Final = _reply_bug(
    id="last-entry-of-new-stream",
    summary="XREAD with the id + returns an error for a stream that never had an entry",
    reference="valkey 2728",
    versions={"redis": "7.4..8.2"},
    symptoms=(Symptom(rb"-ERR the stream last"),),
)
LARGEST_ID_READS_NEW_ENTRIES: Final = _reply_bug(
    id="largest-id-reads-new-entries",
    summary="XREADGROUP treats the largest id as >, and delivers new entries",
    reference="redis 7406",
    versions=_UNFIXED,
    commands=("XREADGROUP",),
    trigger=lambda command, _: f"{2**64 - 1}-{2**64 - 1}" in command,
    symptoms=(_NIL, Symptom(rb"[*%]")),
)
CLAIM_OF_DELETED_ENTRY: Final = _reply_bug(
    id="claim-of-deleted-entry",
    summary="XCLAIM and XAUTOCLAIM return nil for a deleted entry, which stays pending",
    reference="redis 10227",
    versions={"redis": "..7.0"},
    symptoms=(Symptom(rb"\*\d"), Symptom(rb":\d", field="pel-count")),
)
POP_OF_ZERO_ELEMENTS: Final = _reply_bug(
    id="pop-of-zero-elements",
    summary="LPOP and RPOP with a count of 0 return nil instead of an empty array",
    reference="redis 9692",
    versions={"redis": "..7.0"},
    commands=("LPOP", "RPOP"),
    trigger=lambda command, _: command[2:] == ("0",),
    symptoms=(_NIL, Symptom(rb"\*-1")),
)
POP_OF_ABSENT_LIST: Final = _reply_bug(
    id="pop-of-absent-list",
    summary="LPOP and RPOP with a count return nil instead of a nil array for an absent key",
    reference="redis 10095",
    versions={"redis": "..6.2.7"},
    symptoms=(_NIL,),
)
POP_OF_NO_MEMBERS: Final = _reply_bug(
    id="pop-of-no-members",
    summary="ZPOPMIN and ZPOPMAX accept a negative count, and with 0 a key of any type",
    reference="redis 9711",
    versions={"redis": "..7.0"},
    symptoms=(Symptom(rb"\*0"),),
)
LSET_INDEX_OVERFLOW: Final = _reply_bug(
    id="lset-index-overflow",
    summary="LSET truncates its index to 32 bits in a small list, and overwrites an element",
    reference="redis 15402",
    versions={"redis": "7.2..8.9", "valkey": "..9.2"},
    commands=("LSET",),
    trigger=lambda command, _: _reaches(2**31, command[2:3]),
    symptoms=(_OK,),
)
LPOS_RANK_OVERFLOW: Final = _reply_bug(
    id="lpos-rank-overflow",
    summary="LPOS treats the smallest 64-bit RANK as -1",
    reference="redis 12167",
    versions={"redis": "..7.2"},
    commands=("LPOS",),
    trigger=lambda command, _: _reaches(2**63, command[3:]),
    symptoms=(Symptom(rb"(\*\d+\r\n)?:\d"),),
)
DECREMENT_OVERFLOW: Final = _reply_bug(
    id="decrement-overflow",
    summary="DECRBY adds the smallest 64-bit integer instead of subtracting it",
    reference="redis 9577",
    versions={"redis": "..7.0"},
    commands=("DECRBY",),
    trigger=lambda command, _: _reaches(2**63, command[2:]),
    symptoms=(Symptom(rb":-"),),
)
EXPIRY_OVERFLOW: Final = _reply_bug(
    id="expiry-overflow",
    summary="a number of seconds that overflows in milliseconds is accepted as an expiry time",
    reference="redis 9839",
    versions={"redis": "..7.0"},
    commands=("EXPIRE", "EXPIREAT", "SET", "SETEX", "GETEX"),
    trigger=lambda command, _: _reaches(2**53, command[3 if command[0] == "SET" else 2 :]),
    symptoms=(Symptom(rb"[^-]"),),
)
INFINITE_INCREMENT: Final = _reply_bug(
    id="infinite-increment",
    summary="HINCRBYFLOAT leaves an empty hash when it rejects an infinite increment",
    reference="redis 11149",
    versions={"redis": "..6.2.12 7.0..7.0.11"},
    commands=("HINCRBYFLOAT",),
    trigger=lambda command, _: command[-1].endswith("INF"),
    symptoms=(Symptom(rb":-1\r", commands=("PTTL",)),),
)
UNCHECKED_FIELDS_KEYWORD: Final = _reply_bug(
    id="unchecked-fields-keyword",
    summary="some commands for hash fields accept any argument in place of FIELDS",
    reference="valkey 4300",
    versions={"valkey": "9.0..9.2"},
    commands=("HGETDEL", "HPERSIST", "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME"),
    trigger=lambda command, _: len(command) > 4 and command[2] != "FIELDS",
)
UNCHECKED_BIT_RANGE: Final = _reply_bug(
    id="unchecked-bit-range",
    summary="BITCOUNT and BITPOS accept invalid arguments if the key is absent",
    reference="redis 11734",
    versions={"redis": "..7.4", "valkey": "..8.0"},
    symptoms=(Symptom(rb":(0|-1)\r"),),
)
RANGE_BEFORE_STRING: Final = _reply_bug(
    id="range-before-string",
    summary="GETRANGE returns the first byte for a range that ends before the string",
    reference="redis 12272",
    versions=_UNFIXED,
    symptoms=(Symptom(rb"\$1\r"),),
)
EXPIRED_FIELD_COUNTED: Final = _reply_bug(
    id="expired-field-counted",
    summary="HSET and HDEL count a field that has expired but is not deleted yet",
    reference=_REPLIES_PAGE,
    versions={"redis": "7.4..8.9"},
    symptoms=(Symptom(rb":\d\r", commands=("HSET", "HDEL")),),
)
DATE_LINE: Final = KnownBug(
    id="date-line",
    summary="a geospatial search misses members if it or a member has a longitude of 180",
    reference=_REPLIES_PAGE,
    versions=_UNFIXED,
    commands=("GEOADD", *_GEO_SEARCHES),
    trigger=lambda command, _: "180" in command,
)

# --- commands that the model excludes

GEO_SEARCH_OF_ABSENT_KEY: Final = KnownBug(
    id="geo-search-of-absent-key",
    summary="a geospatial search does not validate its arguments if the key is absent",
    reference="redis 9271",
    versions={"redis": "..6.2.6"},
    comparisons=(),
    commands=_GEO_SEARCHES,
)
PAST_FIELD_EXPIRY: Final = KnownBug(
    id="past-field-expiry",
    summary="HEXPIRE and its variants ignore NX and XX if the expiry time is in the past",
    reference="observed in Valkey 9.0.0",
    versions={"valkey": "9.0..9.0.3"},
    comparisons=(),
    commands=("HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT"),
    trigger=lambda command, _: "NX" in command or "XX" in command,
)
FIELD_EXPIRY_COMMANDS: Final = KnownBug(
    id="field-expiry-commands",
    summary="commands for the TTLs of hash fields can break a connection or a history",
    reference="docs/findings/track-record.md",
    versions={"valkey": "9.0..9.1"},
    comparisons=(),
    commands=("HPERSIST", "HSETEX", "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME"),
)

# --- waiting clients

WAIT_IGNORES_BLOCKED_WRITE: Final = KnownBug(
    id="wait-after-blocking",
    summary="WAIT does not cover the write of a client that was blocked",
    reference=_WATCH_PAGE,
    versions=_UNFIXED,
)
WAKEUP_RESTARTS_TIMEOUT: Final = KnownBug(
    id="restarted-timeout",
    summary="the timeout restarts when a client is woken and blocks again",
    reference="redis 13004",
    versions={"redis": "7.2..7.2.5", "valkey": "..7.2.6"},
)
TIMEOUT_ROUNDED_TO_ZERO: Final = KnownBug(
    id="timeout-rounded-to-zero",
    summary="a timeout of 0.001 seconds is rounded down to 0, which blocks the client forever",
    reference="redis 11688",
    versions={"redis": "..7.2"},
    comparisons=(),
    commands=("BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX"),
    trigger=lambda command, _: command[-1] == "0.001",
)
WOKEN_BY_DELETED_ENTRY: Final = KnownBug(
    id="woken-by-deleted-entry",
    summary="a blocked stream read returns no entries if the new entry was deleted at once",
    reference="related to redis 11012",
    versions={"redis": "..7.2"},
)
FLUSH_MISSES_WATCHERS: Final = KnownBug(
    id="flush-misses-watchers",
    summary="in a cluster, a flush in a transaction or script aborts no WATCH of another slot",
    reference="valkey 4380",
    versions={"redis": "7.4..8.9", "valkey": "8.0..9.2"},
)
RESTORE_MISSES_WATCHERS: Final = KnownBug(
    id="restore-misses-watchers",
    summary="RESTORE REPLACE aborts no WATCH of a key that had expired but was not deleted yet",
    reference="redis 14752",
    versions={"redis": "7.0..8.8", "valkey": "..9.2"},
)
RESYNC_MISSES_WATCHERS: Final = KnownBug(
    id="resync-misses-watchers",
    summary="a key that a full resynchronization creates aborts no WATCH on the replica",
    reference=_WATCH_PAGE,
    versions=_UNFIXED,
)
CHANNEL_ROUTED_AS_KEY: Final = KnownBug(
    id="channel-routed-as-key",
    summary="EXEC treats the channel of a queued SPUBLISH as a key",
    reference="redis 13276",
    versions={"redis": "..7.2.11", "valkey": "..8.0"},
)
MOVED_REPLICA_KEEPS_SUBSCRIBERS: Final = KnownBug(
    id="moved-replica-keeps-subscribers",
    summary="a replica that moves to another shard keeps its sharded subscribers",
    reference="redis 12577",
    versions={"redis": "..7.4", "valkey": "..8.0"},
)
OVERWRITE_WAKES_NOBODY: Final = KnownBug(
    id="overwrite-wakes-nobody",
    summary="a list or sorted set that replaces a value of another type wakes no blocked client",
    reference="redis 15452",
    versions=_UNFIXED,
)
DELETED_STREAM_WAKES_NOBODY: Final = KnownBug(
    id="deleted-stream-wakes-nobody",
    summary="XREADGROUP stays blocked after its stream is deleted or replaced",
    reference="redis 10306",
    versions={"redis": "..7.0"},
)
REWIND_WAKES_NOBODY: Final = KnownBug(
    id="rewind-wakes-nobody",
    summary="XREADGROUP stays blocked although XGROUP SETID offers old entries again",
    reference=_WATCH_PAGE,
    versions=_ALL_VERSIONS,
)
REPEATED_STREAM: Final = KnownBug(
    id="repeated-stream",
    summary="a blocked read that names a stream twice waits for only one of its ids",
    reference=_WATCH_PAGE,
    versions={"redis": "..7.2"},
)
STALE_KEY_ABORTS_WATCH: Final = KnownBug(
    id="stale-key-aborts-watch",
    summary="EXEC aborts because of a key that had already expired when it was watched",
    reference="redis 10256",
    versions={"redis": "..7.0"},
)
SWAP_MISSES_TRACKING: Final = KnownBug(
    id="swap-misses-tracking",
    summary="SWAPDB sends no invalidation to tracking clients",
    reference=_WATCH_PAGE,
    versions=_ALL_VERSIONS,
)
STALLED_PIPELINE: Final = KnownBug(
    id="stalled-pipeline",
    summary="a pipeline stalls at a command that had partly arrived when its client blocked",
    reference="valkey 4531",
    versions={"valkey": "9.0..9.2"},
)
XGROUP_MISSES_WATCHERS: Final = KnownBug(
    id="xgroup-misses-watchers",
    summary="a change of a consumer group by XGROUP aborts no WATCH",
    reference="valkey 3429",
    versions=_ALL_VERSIONS,
    comparisons=(),
    aspects=("groups", *_DELIVERIES),
    commands=("XGROUP",),
)
DELIVERY_MISSES_WATCHERS: Final = KnownBug(
    id="delivery-misses-watchers",
    summary="delivering, claiming or acknowledging the entries of a stream aborts no WATCH",
    reference="valkey 3429",
    versions=_ALL_VERSIONS,
    comparisons=(),
    aspects=_DELIVERIES,
)
XSETID_MISSES_WATCHERS: Final = KnownBug(
    id="xsetid-misses-watchers",
    summary="XSETID aborts no WATCH",
    reference="valkey 3429",
    versions=_ALL_VERSIONS,
    comparisons=(),
    aspects=("last-generated-id", "entries-added", "max-deleted-entry-id", "entries-read", "lag"),
    commands=("XSETID",),
)
XCFGSET_MISSES_WATCHERS: Final = KnownBug(
    id="xcfgset-misses-watchers",
    summary="XCFGSET aborts no WATCH",
    reference=_WATCH_PAGE,
    versions={"redis": "8.6.."},
    comparisons=(),
    aspects=("idmp-duration", "idmp-maxsize"),
    commands=("XCFGSET",),
)
IDMP_MISSES_WATCHERS: Final = KnownBug(
    id="idmp-misses-watchers",
    summary="a change of only a stream's deduplication records or their totals aborts no WATCH",
    reference="intended, see redis 14858",
    versions={"redis": "8.6.."},
    comparisons=(),
    aspects=("iids-tracked", "iids-added", "iids-duplicates"),
)
SILENT_VECTOR_SET: Final = KnownBug(
    id="silent-vector-set",
    summary="a write to a vector set sends no keyspace notification",
    reference="docs/findings/redis-vector-sets.md",
    versions={"redis": "8.0.."},
    comparisons=(),
    aspects=("existence", "value"),
    commands=("VADD", "VREM", "VSETATTR"),
)
EXPIRED_FIELD_MISSES_WATCHERS: Final = KnownBug(
    id="expired-field-misses-watchers",
    summary="a hash field that has expired aborts no WATCH until it is deleted",
    reference=_WATCH_PAGE,
    versions={"redis": "7.4..", "valkey": "9.0.."},
    comparisons=(),
    aspects=("expired field",),
)

KNOWN_BUGS: Final = tuple(row for row in globals().values() if isinstance(row, KnownBug))
