"""The commands and data of command_costs.py."""

import random
from collections import deque
from collections.abc import Mapping, Sequence
from hashlib import sha1
from typing import Any

from harness.redis.resp import Command
from targets.engine.datatypes import geohash
from targets.engine.datatypes.streams import append_entry
from targets.engine.python import PythonEngine
from targets.engine.serialization import rdb
from targets.engine.table import CommandSpec
from targets.engine.values import ConsumerGroup, Hash, PendingEntry, Set, SortedSet, Stream, Value

LIBRARY = b"""#!lua name=lib
redis.register_function{function_name='f',callback=function() end,flags={'no-writes'}}"""
# Each example lists commands that take the same arguments. `Data` defines the keys, such as `@set`.
# A command appears twice if its first use builds an index.
EXAMPLES = """
GET,STRLEN,GETEX,MGET,BITCOUNT,DUMP,GETDEL @string; GETBIT,BITPOS,APPEND,SETNX,GETSET @string 1
GETRANGE,SUBSTR,BITCOUNT,SETRANGE @string 0 9; GETRANGE @string 0 -1; SETBIT @string 0 1
BITFIELD @string INCRBY u8 0 1; BITFIELD_RO @string GET u8 0; BITOP XOR @new @string @string
INCR,DECR,PFCOUNT,PFMERGE,WATCH @new; INCRBY,DECRBY,INCRBYFLOAT,PFADD,MSETNX @new 1; LCS @text @text
PFADD {t}h a; PFCOUNT,PFMERGE {t}h {t}h; PFDEBUG ENCODING {t}h; RESTORE @new 0 PAYLOAD
EXISTS,TOUCH,TYPE,TTL,PTTL,EXPIRETIME,PEXPIRETIME,LLEN,LPOP,RPOP,DUMP,SORT,SORT_RO @list
EXPIRE,PEXPIRE,EXPIREAT,PEXPIREAT @list 99999999999999; PERSIST @list
OBJECT|ENCODING,OBJECT|REFCOUNT,OBJECT|IDLETIME,OBJECT|FREQ,MEMORY|USAGE @list
LPUSH,RPUSH,LPUSHX,RPUSHX,LINDEX,LPOS,LPOP,BLPOP,BRPOP @list 5; LPOS @list absent
LRANGE,LSET,LREM @list 1 9; LRANGE @list -9 -1; LRANGE,LTRIM @list 1 -1; LREM @list 0 absent
LINSERT @list BEFORE absent 1; LMOVE @list @new LEFT LEFT; BLMOVE @list @new LEFT LEFT 1
BRPOPLPUSH @list @new 1; LMPOP 1 @list LEFT; BLMPOP 1 1 @list LEFT; SORT @list BY no LIMIT 0 9
RPOPLPUSH,COPY,RENAME,RENAMENX @list @new; LTRIM @list 0 9; LPOP @list 9999999; DEL,UNLINK @list
SCARD,SRANDMEMBER,SRANDMEMBER,SPOP,SMEMBERS,DUMP @set; SMOVE @set @new 7; COPY @set @new
SADD,SREM,SISMEMBER,SMISMEMBER,SSCAN,SPOP,SRANDMEMBER @set 5; SSCAN @set 0 COUNT 9999999
SINTER,SDIFF,SUNION @small @set; SINTER,SDIFF @set @set; SINTERCARD,ZINTERCARD 2 @set @set
SINTERSTORE,SDIFFSTORE,SUNIONSTORE @new @small @set; SINTERCARD,ZINTERCARD 2 @set @set LIMIT 9
SPOP @set 20000; DEL @set; SET,MSET @set 1; SETEX,PSETEX @set 9999999 1
HLEN,HRANDFIELD,HRANDFIELD,HGETALL,HKEYS,HVALS,DUMP @hash; MEMORY|USAGE @hash SAMPLES 0
HGET,HMGET,HEXISTS,HSTRLEN,HDEL,HSCAN @hash 0; HSET,HMSET,HSETNX,HINCRBY,HINCRBYFLOAT @hash 1 1
COPY @hash @new; DEL @hash
ZRANK,ZREVRANK,ZSCORE,ZMSCORE,ZREM,ZSCAN,ZSCAN,BZPOPMIN,BZPOPMAX @zset 0
ZCARD,ZPOPMIN,ZPOPMAX,ZRANDMEMBER,DUMP @zset; ZMPOP 1 @zset MIN; BZMPOP 1 1 @zset MIN
ZADD,ZINCRBY,ZCOUNT,ZRANGE,ZREVRANGE,ZRANGEBYSCORE,ZREMRANGEBYSCORE,ZREMRANGEBYRANK @zset 0 9
ZRANGE @zset 0 -1; ZRANGE @zset 0 -1 WITHSCORES; ZRANGEBYSCORE @zset 0 inf LIMIT 0 9
ZREVRANGEBYSCORE @zset inf 0 LIMIT 0 9; ZRANGEBYLEX @zset - + LIMIT 0 9; ZLEXCOUNT @zset - +
ZREVRANGEBYLEX @zset + - LIMIT 0 9; ZREMRANGEBYLEX @zset - [0; ZRANGESTORE @new @zset 0 9
ZINTER,ZDIFF,ZUNION 2 @small @zset; ZINTERSTORE,ZDIFFSTORE,ZUNIONSTORE @new 2 @small @zset
ZINTER,ZDIFF 2 @zset @zset; COPY @zset @new; GEOADD @zset 5 5 here; GEOPOS,GEOHASH @zset here
GEODIST @zset here 99; GEORADIUS,GEORADIUS_RO @zset 5 5 1 km; GEORADIUS @zset 5 5 900 km COUNT 9
GEORADIUSBYMEMBER,GEORADIUSBYMEMBER_RO @zset here 1 km; GEORADIUS @zset 5 5 900 km COUNT 9 ANY
GEOSEARCH @zset FROMLONLAT 5 5 BYBOX 1 1 km; GEOSEARCHSTORE @new @zset FROMLONLAT 5 5 BYRADIUS 1 km
ZREMRANGEBYRANK @zset 0 -1; DEL @zset
XLEN,XINFO|STREAM,XINFO|GROUPS,MEMORY|USAGE,DUMP @stream; XINFO|STREAM @stream FULL
XADD @stream * f v; XRANGE @stream - + COUNT 9; XREVRANGE @stream + - COUNT 9; XRANGE @stream - +
XREAD COUNT 9 STREAMS @stream 0; XREAD STREAMS @stream $; XREADGROUP GROUP g c STREAMS @stream >
XREADGROUP GROUP g c COUNT 9 STREAMS @stream 0; XREADGROUP GROUP g idle STREAMS @stream 0
XPENDING,XINFO|CONSUMERS @stream g; XPENDING @stream g - + 9; XPENDING @stream g - + 9 idle
XPENDING @stream g IDLE 1 - + 9; XPENDING @stream g IDLE 99999999999999 - + 9
XCLAIM,XAUTOCLAIM @stream g c 0 1; XACK @stream g 1; XDEL @stream 1; XTRIM @stream MINID 9
XSETID @stream 99999999999999; XGROUP|CREATE,XGROUP|SETID @stream new 0; COPY @stream @new
XGROUP|CREATECONSUMER,XGROUP|DELCONSUMER @stream g d; XGROUP|DELCONSUMER @stream g c
XGROUP|DESTROY @stream g; XTRIM @stream MAXLEN 9; DEL @stream
SCAN,SCAN,CLUSTER|COUNTKEYSINSLOT,CLUSTER|COUNTKEYSINSLOT 0; CLUSTER|GETKEYSINSLOT 0 9
KEYS *; KEYS absent*; KEYS *absent; SCAN 0 COUNT 9999999
EVAL,EVAL_RO return 0; EVALSHA,EVALSHA_RO SHA 0; SCRIPT|LOAD return; FCALL,FCALL_RO f 0
FUNCTION|DELETE lib; FUNCTION|LOAD LIBRARY; CLIENT|SETINFO LIB-NAME a; CLIENT|KILL ID 999999
CLIENT|REPLY,CLIENT|NO-EVICT,CLIENT|NO-TOUCH,CLIENT|TRACKING ON; CONFIG|SET maxmemory 0
COMMAND|GETKEYS,COMMAND|GETKEYSANDFLAGS GET a; ACL|DRYRUN default PING; FAILOVER ABORT
"""
# These commands run last, because they remove the data or stop the node.
LAST = ("FLUSHDB", "FLUSHALL", "SHUTDOWN")
# These commands are always refused, or need a situation that the benchmark does not create.
MAY_FAIL = frozenset({
    "OBJECT|FREQ", "SCRIPT|KILL", "SCRIPT|SHOW", "FUNCTION|KILL", "FUNCTION|RESTORE", "AUTH",
    "EXEC", "DISCARD", "REPLICAOF", "FAILOVER", "CLUSTER|FORGET", "CLUSTER|RESET", "CONFIG|REWRITE",
    "CLUSTER|MIGRATESLOTS", "CLUSTER|CANCELSLOTMIGRATIONS", "ACL|LOAD", "LATENCY|GRAPH", "SWAPDB",
    "MOVE", "CLIENT|CACHING",
})  # fmt: skip


def examples(table: Mapping[bytes, CommandSpec[Any]]) -> list[str]:
    """Return examples of all commands. Without keys, a command's arguments default to zeros."""
    texts: list[str] = []
    for example in EXAMPLES.strip().replace("\n", "; ").split("; "):
        names, _, args = example.partition(" ")
        texts += [f"{name} {args}" for name in names.split(",")]
    covered = {text.split()[0] for text in texts}.union(LAST)
    for spec in table.values():
        if spec.name in covered or (spec.container and spec.arity == -2):
            continue
        has_keys = (spec.keys[0] or spec.movable) and "pubsub" not in spec.flags
        if has_keys and spec.name not in MAY_FAIL:
            raise SystemExit(f"{spec.name} has no example: add one to command_examples.py")
        texts.append(spec.name + " 0" * (abs(spec.arity) - len(spec.name.split("|"))))
    return [text.replace("|", " ") for text in (*texts, *LAST)]


class Data:
    """Puts data directly into an engine, and rebuilds a value that a command has destroyed."""

    def __init__(self, engine: PythonEngine, size: int) -> None:
        self.engine = engine
        self._state = engine._state
        self._size = size
        self._lengths: dict[bytes, int] = {}

    def prepare(self, words: Sequence[str]) -> Command:
        """Create the data that an example needs, and return its command."""
        if len(self._state) < self._size:
            for i in range(self._size):
                self._state.put(b"key:%d" % i, b"value %d" % i)
        self.engine.forget([b"{t}new"])
        constants = {
            "LIBRARY": LIBRARY,
            "PAYLOAD": rdb.dump(b"value"),
            "SHA": sha1(b"return").hexdigest().encode(),
        }
        return tuple(
            self._key(word[1:]) if word[0] == "@" else constants.get(word, word.encode())
            for word in words
        )

    def _key(self, kind: str) -> bytes:
        key = b"{t}" + kind.encode()
        if kind != "new" and 2 * len(self._state.values.get(key, ())) < self._lengths.get(key, 1):
            self._state.put(key, value := self._build(kind))
            self._lengths[key] = len(value)
        return key

    def _build(self, kind: str) -> Value:
        rng = random.Random(0)
        # Collections have enough elements to outlast the examples that remove a few.
        names = [b"%d" % i for i in range(9 if kind == "small" else max(100, self._size))]
        rng.shuffle(names)
        match kind:
            case "string":
                return b"x" * 100 * self._size
            case "text":
                return rng.randbytes(1 + self._size // 200)
            case "list":
                return deque(names)
            case "set" | "small":
                return Set(dict.fromkeys(names))
            case "hash":
                return Hash((name, name + b"0") for name in names)
            case "zset":
                places = SortedSet()
                for name in names:
                    places.set(name, geohash.encode(10 * rng.random(), 10 * rng.random()))
                return places
        stream = Stream()
        group = stream.groups[b"g"] = ConsumerGroup((len(names), 0), len(names))
        group.consumers[b"c"] = 0
        for ms, name in enumerate(names, 1):
            append_entry(stream, (ms, 0), (b"f", name))
            group.pending[ms, 0] = PendingEntry(b"c", 0, 1)
        return stream
