"""The work of each command whose cost depends on the data. Other commands have no rule.

A rule counts the elements that a command visits, and weighs them by the CPU time of a visit in
nanoseconds, including the reply and the log entry. Freeing a member is hundreds of times cheaper
than sorting it, so a count alone cannot identify slow work. A weight must be right only within a
factor of four; `benchmarks/command_costs.py --verbose` compares estimates with measured times.
"""

import random
import re
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from harness.redis.resp import Command, Error
from targets.engine.commands import COMMANDS
from targets.engine.datatypes import bits, geo, lists, sortedsets, stream_groups, streams
from targets.engine.datatypes.sortedset_algebra import scores_of
from targets.engine.datatypes.stream_reads import parse_read_options
from targets.engine.datatypes.strings import MAX_STRING_BYTES
from targets.engine.execution import WRONG_TYPE, Call
from targets.engine.parsing import integer
from targets.engine.protocol import NEVER_MS, Context
from targets.engine.state import State
from targets.engine.table import CommandSpec
from targets.engine.values import (
    LAST_ID,
    ConsumerGroup,
    Hash,
    PendingEntry,
    Set,
    SortedSet,
    Stream,
    StreamId,
    Value,
)

ELEMENT_NS: Final = 4000  # the unit of estimates, so that 10,000 elements take about 40 ms
PROBE_NS: Final = 15_000_000  # the most work that a rule spends to find where a search stops
STRING_CHUNK_BYTES: Final = 256  # strings are counted in chunks of this size

# The nanoseconds per element, by type, of operations on whole values.
_FREE_NS: Final = {bytes: 5, deque: 40, Set: 60, Hash: 100, SortedSet: 250, Stream: 250}
_REPLY_NS: Final = {bytes: 500, deque: 400, Set: 500, Hash: 900, SortedSet: 900, Stream: 7000}
_COPY_NS: Final = {bytes: 0, deque: 1200, Set: 2000, Hash: 2000, SortedSet: 8000, Stream: 30_000}
_DUMP_NS: Final = {bytes: 1000, deque: 2000, Set: 2000, Hash: 3500, SortedSet: 3000, Stream: 12_000}

_NO_EXPIRY: Final = Context(NEVER_MS, random.Random(0))


class Request(NamedTuple):
    """A command to estimate. Its methods raise `Error` if the command will do no work."""

    state: State
    args: Command
    spec: CommandSpec[Any]
    time_ms: int  # a recent time, from which idle times are estimated

    def values(self) -> list[Value]:
        """Return the values of the command's keys, with an empty string for a missing key."""
        return [self.state.values.get(key, b"") for key in self.spec.keys_of(self.args)]

    def value(self, kind: type | tuple[type, ...], at: int = 1) -> Any:
        value = self.state.values.get(self.args[at])
        if not isinstance(value, kind):
            raise Error(WRONG_TYPE)
        return value

    def group(self, at: int = 1) -> ConsumerGroup:
        """Return the consumer group whose name follows the key at index `at`."""
        group: ConsumerGroup | None = self.value(Stream, at).groups.get(self.args[at + 1])
        if group is None:
            raise Error("NOGROUP")
        return group

    def option(self, name: bytes, start: int, default: int) -> int:
        """Return the number after the last option `name`, at or after index `start`."""
        for at in reversed(range(start, len(self.args) - 1)):
            if self.args[at].upper() == name and self.args[at + 1][-1:].isdigit():
                return integer(self.args[at + 1])
        return default

    def parser_call(self) -> Call:
        """Return a `Call` for the commands' parsers, whose lookups delete no expired key."""
        return Call(self.state, COMMANDS, _NO_EXPIRY)


Rule = Callable[[Request], int]
RULES: Final[dict[str, Rule]] = {}


def _rule(names: str) -> Callable[[Rule], Rule]:
    def register(rule: Rule) -> Rule:
        RULES.update(dict.fromkeys(names.split(), rule))
        return rule

    return register


def weigh(count: int, ns: int) -> int:
    """Return the work of `count` visits of `ns` each.

    The first three count in full, so that a test with a tiny threshold meets slow work.
    """
    return max(0, min(count, 3), count * ns // ELEMENT_NS)


def _size(value: Value) -> int:
    return len(value) // STRING_CHUNK_BYTES if type(value) is bytes else len(value)


def _element_bytes(value: Value) -> int:
    """Return the median size of a collection's first elements."""
    if isinstance(value, bytes) or not value:
        return 0
    if isinstance(value, Stream | Hash):
        rows = value.entries.values() if isinstance(value, Stream) else value.items()
        # Encoding an item takes as long as copying 100 bytes.
        sizes = [sum(map(len, row)) + 100 * (len(row) - 2) for row in islice(rows, 3)]
    else:
        sizes = list(map(len, islice(value, 3)))
    return sorted(sizes)[len(sizes) // 2]


def _returning(value: Value, count: int, extra_ns: int = 0) -> int:
    """Return the work of replying with `count` elements of a value."""
    return weigh(count, _REPLY_NS.get(type(value), 0) + 2 * _element_bytes(value) + extra_ns)


def _whole(value: Value, ns_by_type: Mapping[type, int], byte_ns: int = 0) -> int:
    count = _size(value)
    if isinstance(value, Stream):
        count += sum(len(group.pending) for group in value.groups.values())
    bytes_ns = byte_ns * _element_bytes(value) if byte_ns else 0
    return weigh(count, ns_by_type.get(type(value), ELEMENT_NS) + bytes_ns)


def _searching(matches: Iterable[bool], wanted: int, total: int, ns: int) -> int:
    """Return the work of a search that stops after `wanted` matches, unless that is 0."""
    if 0 < wanted < total:
        for visited, is_match in enumerate(islice(matches, PROBE_NS // ns), 1):
            wanted -= is_match
            if not wanted:
                return weigh(visited, ns)
    return weigh(total, ns)


def _overwriting(r: Request, at: int = 1) -> int:
    return _whole(r.state.values.get(r.args[at], b""), _FREE_NS)


def _storing(r: Request) -> int:
    """Return the work of freeing the destination of a STORE option, which is the second key."""
    return sum(_whole(value, _FREE_NS) for value in r.values()[1:])


# --- keys, and the commands that a server implements itself


@_rule("DEL UNLINK SET SETEX PSETEX MSET")
def _free(r: Request) -> int:
    return sum(_whole(value, _FREE_NS) for value in r.values() if type(value) is not bytes)


@_rule("RENAME")
def _rename(r: Request) -> int:
    return _overwriting(r, 2)


@_rule("COPY")
def _copy(r: Request) -> int:
    if r.args[2] in r.state and b"REPLACE" not in map(bytes.upper, r.args[3:]):
        return 0
    return _whole(r.values()[0], _COPY_NS) + _overwriting(r, 2)


@_rule("DUMP")
def _dump(r: Request) -> int:
    (value,) = r.values()
    listing = _listing_consumers(value) if isinstance(value, Stream) else 0
    return _whole(value, _DUMP_NS, byte_ns=4) + listing


@_rule("RESTORE")
def _restore(r: Request) -> int:
    is_string = r.args[3][:1] == b"\0"
    return _overwriting(r) + weigh(len(r.args[3]), ns=4 if is_string else 150)


@_rule("MEMORY|USAGE")
def _memory_usage(r: Request) -> int:
    size = len(r.value((deque, Set, Hash, SortedSet), 2))
    return weigh(min(size, r.option(b"SAMPLES", 3, 5) or size), ns=1000)


@_rule("FLUSHALL FLUSHDB DEBUG|DIGEST DATASET-DIGEST")
def _all_values(r: Request) -> int:
    key_ns, ns_by_type = (1000, _FREE_NS) if r.spec.write else (4000, _DUMP_NS)
    # Keys beyond this sample are so many that they alone are slow work.
    sample = list(islice(r.state.values.values(), 3 * PROBE_NS // key_ns))
    ns = sum(_size(value) * ns_by_type.get(type(value), 0) for value in sample)
    return weigh(len(r.state), key_ns + ns // max(1, len(sample)))


def _matching_ns(names: list[bytes], pattern: bytes) -> int:
    """Return the mean time to match a glob. Only a name with the literal prefix is read in full."""
    prefix = re.split(rb"[*?\\\[]", pattern, maxsplit=1)[0]
    if pattern in (prefix, prefix + b"*") or not names:
        return 0
    return 800 * sum(len(name) for name in names if name.startswith(prefix)) // len(names)


@_rule("KEYS")
def _keys(r: Request) -> int:
    span = min(len(r.state), PROBE_NS // 100)
    sample = list(islice(r.state, 0, span, 1 + span // 100))
    return weigh(len(r.state), 600 + _matching_ns(sample, r.args[1]))


@_rule("SCAN SSCAN HSCAN ZSCAN")
def _scan(r: Request) -> int:
    names, start = (r.state, 2) if r.spec.name == "SCAN" else (r.value((Set, Hash, SortedSet)), 3)
    options = dict(zip(map(bytes.upper, r.args[start:]), r.args[start + 1 :], strict=False))
    matching_ns = _matching_ns(list(islice(names, 3)), options.get(b"MATCH", b"*"))
    return weigh(min(len(names), r.option(b"COUNT", start, 10)), 2000 + matching_ns)


@_rule("CLUSTER|GETKEYSINSLOT")
def _keys_in_slot(r: Request) -> int:
    keys = r.state.keys_in_slot(integer(r.args[2])) if r.state.has_slot_index else ()
    return weigh(min(len(keys), integer(r.args[3])), ns=400)


@_rule("COMMAND COMMAND|INFO COMMAND|DOCS")
def _describe_commands(r: Request) -> int:
    return weigh(len(r.args[2:]) or len(COMMANDS), ns=100_000)


# --- strings, which are immutable, so that a change copies the whole string


@_rule("GET GETDEL GETEX GETSET MGET APPEND")
def _whole_strings(r: Request) -> int:
    return sum(_whole(value, _REPLY_NS) for value in r.values() if type(value) is bytes)


@_rule("SETBIT SETRANGE BITFIELD")
def _change_string(r: Request) -> int:
    if r.spec.name == "BITFIELD":
        operations = bits.parse_bitfield_operations(list(r.args[2:]))
        end = max((each.offset // 8 for each in operations if each.kind != b"GET"), default=0)
    else:
        end = integer(r.args[2]) // (8 if r.spec.name == "SETBIT" else 1)
    size = max(end, len(r.values()[0])) if end < MAX_STRING_BYTES else 0
    return weigh(size // STRING_CHUNK_BYTES, ns=200)


@_rule("GETRANGE SUBSTR BITCOUNT BITPOS")
def _string_range(r: Request) -> int:
    bounds = r.args[3 if r.spec.name == "BITPOS" else 2 :] or (b"0",)
    first, last = bits.parse_bit_range(bounds, len(r.value(bytes)))
    return weigh((last - first) // 8 // STRING_CHUNK_BYTES, ns=900)


@_rule("BITOP")
def _bitop(r: Request) -> int:
    _, *sources = r.values()
    return _overwriting(r, 2) + weigh(len(sources) * max(map(_size, sources)), ns=1000)


@_rule("LCS")
def _lcs(r: Request) -> int:
    first, second = r.values()
    return weigh(len(first) * (len(second) + 2), ns=400)


@_rule("PFCOUNT PFMERGE")
def _merge_registers(r: Request) -> int:
    values = r.values()
    return weigh(sum(2000 + len(each) for each in values if each), ns=200) if len(values) > 1 else 0


# --- lists, sets and hashes


@_rule("SMEMBERS HGETALL HKEYS HVALS")
def _all_members(r: Request) -> int:
    value = r.value(Set if r.spec.name == "SMEMBERS" else Hash)
    return weigh(len(value), ns=400) if r.spec.name == "HKEYS" else _returning(value, len(value))


@_rule("LPOP RPOP SPOP ZPOPMIN ZPOPMAX LMPOP BLMPOP ZMPOP BZMPOP")
def _pop(r: Request) -> int:
    value = next(filter(None, r.values()), b"")
    if r.spec.name.endswith("MPOP"):
        count = r.option(b"COUNT", len(r.args) - 2, 1)
    else:
        count = integer(r.args[2]) if len(r.args) > 2 else 1
    return _returning(value, min(count, _size(value)), 100 if type(value) is deque else 4000)


@_rule("SRANDMEMBER HRANDFIELD ZRANDMEMBER")
def _random_members(r: Request) -> int:
    value = r.value((Set, Hash, SortedSet))
    count = integer(r.args[2]) if len(r.args) > 2 else 1
    if count >= len(value):
        return _returning(value, len(value))
    return _returning(value, abs(count), extra_ns=2500)


@_rule("LRANGE LTRIM")
def _list_range(r: Request) -> int:
    value = r.value(deque)
    start, end = lists.slice_bounds(integer(r.args[2]), integer(r.args[3]), len(value))
    if r.spec.write:
        return weigh(len(value) - (end - start), ns=100)
    return _returning(value, end - start) + weigh(min(start, len(value) - end), ns=8)


@_rule("LPOS LREM LINSERT")
def _list_search(r: Request) -> int:
    value = r.value(deque)
    size, visit_ns = len(value), 80
    if r.spec.name == "LPOS":
        element, direction, count = r.args[2], r.option(b"RANK", 3, 1), r.option(b"COUNT", 3, 1)
        wanted = count and abs(direction) - 1 + count
        size = min(size, r.option(b"MAXLEN", 3, 0) or size)
    else:
        element, direction = r.args[3], integer(r.args[2]) if r.spec.name == "LREM" else 1
        wanted = abs(direction)
    probed, max_found = min(size, PROBE_NS // visit_ns), PROBE_NS // 400
    matches = lists.match_distances(value, element, from_tail=direction < 0, max_len=probed)
    found = list(islice(matches, min(wanted or size, max_found)))
    visited = found[-1] + 1 if found and len(found) == wanted else size
    matched = min(wanted or size, size) if len(found) == max_found else len(found)
    return weigh(visited, visit_ns) + weigh(matched, ns=400)


@_rule("SORT SORT_RO")
def _sort(r: Request) -> int:
    value = r.value((deque, Set, SortedSet))
    args = [arg.upper() for arg in r.args[2:]]
    if b"BY" in args[:-1] and b"*" not in args[args.index(b"BY") + 1] and type(value) is not Set:
        count = integer(args[args.index(b"LIMIT") + 2]) if b"LIMIT" in args[:-2] else -1
        returned = len(value) if count < 0 else min(count, len(value))
        return _whole(value, _FREE_NS) + _returning(value, returned) + _storing(r)
    return weigh(len(value), ns=12_000) + _storing(r)


@_rule("SINTER SUNION SDIFF SINTERSTORE SUNIONSTORE SDIFFSTORE")
@_rule("ZINTER ZUNION ZDIFF ZINTERSTORE ZUNIONSTORE ZDIFFSTORE")
def _set_operation(r: Request) -> int:
    name, stores = r.spec.name, r.spec.write
    sizes = [len(scores_of(value)) for value in r.values()[stores:]]
    count = sum(sizes) if "UNION" in name else min(sizes) if "INTER" in name else sizes[0]
    ns = (700 if name[0] == "S" else 2000) * (1 if "UNION" in name else 1 + len(sizes) // 2)
    return weigh(count, ns) + (_overwriting(r) if stores else 0)


@_rule("SINTERCARD ZINTERCARD")
def _intersection_size(r: Request) -> int:
    sets = sorted(map(scores_of, r.values()), key=len)
    matches = (all(member in each for each in sets) for member in sets[0])
    return _searching(matches, r.option(b"LIMIT", 2 + len(sets), 0), len(sets[0]), ns=1000)


# --- sorted sets


@_rule("ZADD ZREM GEOADD")
def _change_members(r: Request) -> int:
    return weigh(len(r.args[2:]) // 2, ns=8000)


@_rule("ZRANGE ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZRANGESTORE")
@_rule("ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX")
def _sorted_range(r: Request) -> int:
    name, stores = r.spec.name, r.spec.name == "ZRANGESTORE"
    value = r.value(SortedSet, 1 + stores)
    low, high, *options = r.args[2 + stores :]
    by = name.partition("BY")[2].lower() or None
    query = sortedsets.parse_range_query(low, high, options, by=by, reverse="REV" in name or None)
    start, end = sortedsets.selected_indices(value, query)
    if r.spec.write:
        return weigh(end - start, ns=5000) + (_overwriting(r) if stores else 0)
    return _returning(value, end - start, extra_ns=2500 * query.scores)


@_rule("GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEOSEARCH GEOSEARCHSTORE")
def _geo_search(r: Request) -> int:
    freeing = _overwriting(r) if r.spec.name == "GEOSEARCHSTORE" else _storing(r)
    return freeing + _searching(*geo.preview_search(r.parser_call(), r.args), ns=10_000)


# --- streams


def _between(entries: Any, first: StreamId, last: StreamId, limit: int = 0) -> int:
    """Count a `SortedDict`'s ids in an inclusive range, up to `limit` unless that is 0."""
    count: int = entries.bisect_right(last) - entries.bisect_left(first)
    return min(count, limit or count)


def _listing_consumers(stream: Stream) -> int:
    return weigh(sum(len(g.pending) * len(g.consumers) for g in stream.groups.values()), ns=200)


def _searching_pending(
    group: ConsumerGroup,
    matches: Callable[[PendingEntry], bool],
    first: StreamId,
    last: StreamId,
    limit: int,
) -> tuple[int, int]:
    """Return the work of finding matching pending entries, and roughly their number."""
    pending, visit_ns = group.pending, 700
    total = _between(pending, first, last)
    visited = found = 0
    for entry_id in islice(pending.irange(first, last), PROBE_NS // visit_ns):
        visited += 1
        found += matches(pending[entry_id])
        if found == limit > 0:
            return weigh(visited, visit_ns), found
    return weigh(total, visit_ns), min(found + total - visited, limit or total)


@_rule("XADD XTRIM")
def _trim_stream(r: Request) -> int:
    stream, adding = r.value(Stream), r.spec.name == "XADD"
    options = streams.parse_add_options(r.state, r.args, adding=adding)
    if options.strategy == b"MAXLEN":
        count = len(stream) + adding - options.most
    else:
        count = stream.entries.bisect_left(options.least)
    return weigh(min(count, options.limit or count), ns=2500)


@_rule("XRANGE XREVRANGE")
def _stream_range(r: Request) -> int:
    stream = r.value(Stream)
    low, high = r.args[2:4] if r.spec.name == "XRANGE" else r.args[3:1:-1]
    count = _between(stream.entries, streams.interval_start(low), streams.interval_end(high))
    return _returning(stream, min(count, r.option(b"COUNT", 4, count)))


@_rule("XREAD XREADGROUP")
def _read_streams(r: Request) -> int:
    options = parse_read_options(r.parser_call(), r.args, in_group=r.spec.write)
    name, consumer = options.group or (None, None)
    work = 0
    for key, start in zip(options.keys, options.ids, strict=True):
        stream = r.state.values.get(key)
        if not isinstance(stream, Stream) or start in (b"$", b"+"):
            continue
        group = stream.groups.get(name)
        after = group.last_id if group and start == b">" else streams.parse_stream_id(start)
        first = streams.successor_id(after) or LAST_ID
        if group and start != b">":
            search, count = _searching_pending(
                group, lambda each: each.consumer == consumer, first, LAST_ID, options.most
            )
        else:
            search, count = 0, _between(stream.entries, first, LAST_ID, options.most)
        work += search + _returning(stream, count, extra_ns=8000 if group else 0)
    return work


@_rule("XAUTOCLAIM")
def _autoclaim(r: Request) -> int:
    count = r.option(b"COUNT", 6, stream_groups.DEFAULT_CLAIM_COUNT)
    claimed = _between(r.group().pending, streams.interval_start(r.args[5]), LAST_ID, count)
    return _returning(r.value(Stream), claimed)


@_rule("XPENDING")
def _pending(r: Request) -> int:
    group = r.group()
    if len(r.args) == 3:
        return weigh(len(group.pending), ns=200)
    by_idle_time = r.args[3].upper() == b"IDLE"
    low, high, limit, *consumer = r.args[5 if by_idle_time else 3 :]
    first, last = streams.interval_start(low), streams.interval_end(high)
    owner = consumer[0] if consumer else None
    idle_ms = integer(r.args[4]) if by_idle_time else 0

    def matches(entry: PendingEntry) -> bool:
        return owner in (None, entry.consumer) and max(0, r.time_ms - entry.time_ms) >= idle_ms

    search, count = _searching_pending(group, matches, first, last, max(1, integer(limit)))
    return search + weigh(count, ns=3000)


@_rule("XINFO|CONSUMERS XGROUP|DESTROY XGROUP|DELCONSUMER")
def _whole_group(r: Request) -> int:
    group = r.group(2)
    if r.spec.name != "XGROUP|DELCONSUMER":
        return weigh(len(group.pending), ns=200) + weigh(len(group.consumers), ns=2000)
    if r.args[4] not in group.consumers:
        return 0
    sample = islice(dict.values(group.pending), 3 * PROBE_NS // 200)
    owned = sum(each.consumer == r.args[4] for each in sample)
    return weigh(len(group.pending), ns=200) + weigh(owned, ns=2500)


@_rule("XINFO|STREAM XINFO|GROUPS")
def _stream_info(r: Request) -> int:
    stream = r.value(Stream, 2)
    if len(r.args) == 3:
        return weigh(len(stream.groups), ns=10_000 if r.spec.name == "XINFO|GROUPS" else 0)
    limit = r.option(b"COUNT", 4, 10)
    sizes = [len(stream), *(len(group.pending) for group in stream.groups.values())]
    return _listing_consumers(stream) + _returning(stream, sum(min(n, limit or n) for n in sizes))
