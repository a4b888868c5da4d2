"""One example of each write command, for `test_every_write`.

An example is a list of commands separated by semicolons. The last command is the write under test,
and the others prepare its keys. `K` stands for the key that the write changes and `S` for a second
key. `DUMPED`, `LIBRARIES` and `PORT` stand for values that are known only while the test runs.
"""

from typing import Final

_STRING: Final = "SET K 10"
_VOLATILE: Final = "SET K 10 EX 3600"
_HASH: Final = "HSET K a 1 b 2"
_LIST: Final = "RPUSH K a b c"
_SET: Final = "SADD K a b c"
_SETS: Final = "SADD K x; SADD S a b"
_ZSET: Final = "ZADD K 1 a 2 b 3 c"
_ZSETS: Final = "ZADD K 9 x; ZADD S 1 a 2 b"
_PLACES: Final = "ZADD K 9 x; GEOADD S 13.36 38.11 a 15.08 37.50 b"
_STREAM: Final = "XADD K 1-1 f a; XADD K 2-1 f b"
_GROUP: Final = f"{_STREAM}; XGROUP CREATE K g 0"
_PENDING: Final = f"{_GROUP}; XREADGROUP GROUP g c STREAMS K >"
_ARRAY: Final = "ARINSERT K a b c"
_VECTORS: Final = "VADD K VALUES 2 1 0 a; VADD K VALUES 2 0 1 b"
_YEAR_2100_S: Final = 4102444800
_SCRIPT: Final = "\"return redis.call('INCR', KEYS[1])\""
_SCRIPT_SHA: Final = "61636018f4e6b5817b89791bbed242f93fa089e3"


def _function_library_source(name: str) -> str:
    function = "function(keys) return redis.call('INCR', keys[1]) end"
    return f"\"#!lua name={name}\nredis.register_function('{name}', {function})\""


EXAMPLES: Final = {
    # Strings
    "APPEND": f"{_STRING}; APPEND K x",
    "BITFIELD": f"{_STRING}; BITFIELD K INCRBY u8 0 1",
    "BITOP": f"{_STRING}; SET S a; BITOP NOT K S",
    "DECR": f"{_STRING}; DECR K",
    "DECRBY": f"{_STRING}; DECRBY K 2",
    "DELEX": f"{_STRING}; DELEX K IFEQ 10",
    "DELIFEQ": f"{_STRING}; DELIFEQ K 10",
    "GETDEL": f"{_STRING}; GETDEL K",
    "GETEX": f"{_STRING}; GETEX K EX 3600",
    "GETSET": f"{_STRING}; GETSET K x",
    "INCR": f"{_STRING}; INCR K",
    "INCRBY": f"{_STRING}; INCRBY K 2",
    "INCRBYFLOAT": f"{_STRING}; INCRBYFLOAT K 0.5",
    "INCREX": f"{_STRING}; INCREX K BYINT 2",
    "MSET": f"{_STRING}; MSET K x",
    "MSETEX": f"{_STRING}; MSETEX 1 K x EX 3600",
    "MSETNX": "MSETNX K x",
    "PFADD": "PFADD K a; PFADD K b",
    "PFMERGE": "PFADD K a; PFADD S b; PFMERGE K S",
    "PSETEX": f"{_STRING}; PSETEX K 3600000 x",
    "SET": f"{_STRING}; SET K x",
    "SETBIT": f"{_STRING}; SETBIT K 0 1",
    "SETEX": f"{_STRING}; SETEX K 3600 x",
    "SETNX": "SETNX K x",
    "SETRANGE": f"{_STRING}; SETRANGE K 1 x",
    # Keys
    "COPY": "SET S a; COPY S K",
    "DEL": f"{_STRING}; DEL K",
    "EXPIRE": f"{_VOLATILE}; EXPIRE K 86400",
    "EXPIREAT": f"{_STRING}; EXPIREAT K {_YEAR_2100_S}",
    "MIGRATE": f"{_STRING}; MIGRATE 127.0.0.1 PORT K 0 60000 REPLACE",
    "MOVE": f"{_STRING}; MOVE K 4",
    "PERSIST": f"{_VOLATILE}; PERSIST K",
    "PEXPIRE": f"{_STRING}; PEXPIRE K 3600000",
    "PEXPIREAT": f"{_VOLATILE}; PEXPIREAT K {_YEAR_2100_S}000",
    "RENAME": f"{_STRING}; RENAME K S",
    "RENAMENX": f"{_STRING}; RENAMENX K S",
    "RESTORE": f"{_STRING}; RESTORE K 0 DUMPED REPLACE",
    "RESTORE-ASKING": f"{_STRING}; RESTORE-ASKING K 0 DUMPED REPLACE",
    "SORT": f"{_LIST}; RPUSH S 2 1; SORT S STORE K",
    "UNLINK": f"{_STRING}; UNLINK K",
    # Hashes
    "HDEL": f"{_HASH}; HDEL K a",
    "HEXPIRE": f"{_HASH}; HEXPIRE K 3600 FIELDS 1 a",
    "HEXPIREAT": f"{_HASH}; HEXPIREAT K {_YEAR_2100_S} FIELDS 1 a",
    "HGETDEL": f"{_HASH}; HGETDEL K FIELDS 1 a",
    "HGETEX": f"{_HASH}; HGETEX K EX 3600 FIELDS 1 a",
    "HINCRBY": f"{_HASH}; HINCRBY K a 2",
    "HINCRBYFLOAT": f"{_HASH}; HINCRBYFLOAT K a 0.5",
    "HMSET": f"{_HASH}; HMSET K a x",
    "HPERSIST": f"{_HASH}; HEXPIRE K 3600 FIELDS 1 a; HPERSIST K FIELDS 1 a",
    "HPEXPIRE": f"{_HASH}; HEXPIRE K 3600 FIELDS 1 a; HPEXPIRE K 86400000 FIELDS 1 a",
    "HPEXPIREAT": f"{_HASH}; HPEXPIREAT K {_YEAR_2100_S}000 FIELDS 1 a",
    "HSET": f"{_HASH}; HSET K a x",
    "HSETEX": f"{_HASH}; HSETEX K EX 3600 FIELDS 1 a 1",
    "HSETNX": f"{_HASH}; HSETNX K c x",
    # Lists
    "BLMOVE": f"{_LIST}; BLMOVE K S LEFT RIGHT 1",
    "BLMPOP": f"{_LIST}; BLMPOP 1 1 K LEFT",
    "BLPOP": f"{_LIST}; BLPOP K 1",
    "BRPOP": f"{_LIST}; BRPOP K 1",
    "BRPOPLPUSH": f"{_LIST}; BRPOPLPUSH K K 1",
    "LINSERT": f"{_LIST}; LINSERT K BEFORE b x",
    "LMOVE": f"{_LIST}; LMOVE K K LEFT RIGHT",
    "LMPOP": f"{_LIST}; LMPOP 1 K RIGHT",
    "LPOP": f"{_LIST}; LPOP K",
    "LPUSH": f"{_LIST}; LPUSH K x",
    "LPUSHX": f"{_LIST}; LPUSHX K x",
    "LREM": f"{_LIST}; LREM K 1 b",
    "LSET": f"{_LIST}; LSET K 1 x",
    "LTRIM": f"{_LIST}; LTRIM K 0 1",
    "RPOP": f"{_LIST}; RPOP K",
    "RPOPLPUSH": f"{_LIST}; RPOPLPUSH K S",
    "RPUSH": f"{_LIST}; RPUSH K x",
    "RPUSHX": f"{_LIST}; RPUSHX K x",
    # Sets
    "SADD": f"{_SET}; SADD K x",
    "SDIFFSTORE": f"{_SETS}; SDIFFSTORE K S",
    "SINTERSTORE": f"{_SETS}; SINTERSTORE K S",
    "SMOVE": f"{_SET}; SMOVE K S a",
    "SPOP": f"{_SET}; SPOP K",
    "SREM": f"{_SET}; SREM K a",
    "SUNIONSTORE": f"{_SETS}; SUNIONSTORE K S",
    # Sorted sets
    "BZMPOP": f"{_ZSET}; BZMPOP 1 1 K MIN",
    "BZPOPMAX": f"{_ZSET}; BZPOPMAX K 1",
    "BZPOPMIN": f"{_ZSET}; BZPOPMIN K 1",
    "GEOADD": f"{_ZSET}; GEOADD K 13.36 38.11 x",
    "GEORADIUS": f"{_PLACES}; GEORADIUS S 15 37 200 km STORE K",
    "GEORADIUSBYMEMBER": f"{_PLACES}; GEORADIUSBYMEMBER S a 200 km STORE K",
    "GEOSEARCHSTORE": f"{_PLACES}; GEOSEARCHSTORE K S FROMMEMBER a BYRADIUS 200 km",
    "ZADD": f"{_ZSET}; ZADD K 5 a",
    "ZDIFFSTORE": f"{_ZSETS}; ZDIFFSTORE K 1 S",
    "ZINCRBY": f"{_ZSET}; ZINCRBY K 0.5 a",
    "ZINTERSTORE": f"{_ZSETS}; ZINTERSTORE K 1 S",
    "ZMPOP": f"{_ZSET}; ZMPOP 1 K MAX",
    "ZPOPMAX": f"{_ZSET}; ZPOPMAX K",
    "ZPOPMIN": f"{_ZSET}; ZPOPMIN K",
    "ZRANGESTORE": f"{_ZSETS}; ZRANGESTORE K S 0 -1",
    "ZREM": f"{_ZSET}; ZREM K a",
    "ZREMRANGEBYLEX": "ZADD K 0 a 0 b; ZREMRANGEBYLEX K [a [a",
    "ZREMRANGEBYRANK": f"{_ZSET}; ZREMRANGEBYRANK K 0 0",
    "ZREMRANGEBYSCORE": f"{_ZSET}; ZREMRANGEBYSCORE K 1 1",
    "ZUNIONSTORE": f"{_ZSETS}; ZUNIONSTORE K 1 S",
    # Streams
    "XACK": f"{_PENDING}; XACK K g 1-1",
    "XACKDEL": f"{_PENDING}; XACKDEL K g IDS 1 1-1",
    "XADD": f"{_STREAM}; XADD K * f c",
    "XAUTOCLAIM": f"{_PENDING}; XAUTOCLAIM K g d 0 0",
    "XCFGSET": f"{_STREAM}; XCFGSET K IDMP-MAXSIZE 7",
    "XCLAIM": f"{_PENDING}; XCLAIM K g d 0 1-1",
    "XDEL": f"{_STREAM}; XDEL K 1-1",
    "XDELEX": f"{_STREAM}; XDELEX K IDS 1 1-1",
    "XGROUP|CREATE": f"{_STREAM}; XGROUP CREATE K g $",
    "XGROUP|CREATECONSUMER": f"{_GROUP}; XGROUP CREATECONSUMER K g c",
    "XGROUP|DELCONSUMER": f"{_GROUP}; XGROUP CREATECONSUMER K g c; XGROUP DELCONSUMER K g c",
    "XGROUP|DESTROY": f"{_GROUP}; XGROUP DESTROY K g",
    "XGROUP|SETID": f"{_GROUP}; XGROUP SETID K g 1-1",
    "XIDMPRECORD": f"{_STREAM}; XIDMPRECORD K producer message 1-1",
    "XNACK": f"{_PENDING}; XNACK K g FAIL IDS 1 1-1",
    "XREADGROUP": _PENDING,
    "XSETID": f"{_STREAM}; XSETID K 9-9",
    "XTRIM": f"{_STREAM}; XTRIM K MAXLEN 1",
    # Arrays and vector sets
    "ARDEL": f"{_ARRAY}; ARDEL K 1",
    "ARDELRANGE": f"{_ARRAY}; ARDELRANGE K 0 1",
    "ARINSERT": f"{_ARRAY}; ARINSERT K x",
    "ARMSET": f"{_ARRAY}; ARMSET K 0 x 7 y",
    "ARRING": f"{_ARRAY}; ARRING K 3 x",
    "ARSEEK": f"{_ARRAY}; ARSEEK K 9",
    "ARSET": f"{_ARRAY}; ARSET K 1 x",
    "VADD": f"{_VECTORS}; VADD K VALUES 2 1 1 c",
    "VREM": f"{_VECTORS}; VREM K a",
    "VSETATTR": f"{_VECTORS}; VSETATTR K a '{{\"n\": 1}}'",
    # Scripts, which COMMAND does not flag as writes
    "EVAL": f"{_STRING}; EVAL {_SCRIPT} 1 K",
    "EVALSHA": f"{_STRING}; SCRIPT LOAD {_SCRIPT}; EVALSHA {_SCRIPT_SHA} 1 K",
    "FCALL": f"{_STRING}; FUNCTION LOAD {_function_library_source('called')}; FCALL called 1 K",
    # Functions
    "FUNCTION|DELETE": (
        f"FUNCTION LOAD {_function_library_source('deleted')}; FUNCTION DELETE deleted"
    ),
    "FUNCTION|FLUSH": f"FUNCTION LOAD {_function_library_source('flushed')}; FUNCTION FLUSH",
    "FUNCTION|LOAD": f"FUNCTION LOAD {_function_library_source('loaded')}",
    "FUNCTION|RESTORE": "FUNCTION RESTORE LIBRARIES",
    # Whole databases
    "FLUSHALL": f"{_STRING}; FLUSHALL",
    "FLUSHDB": f"{_STRING}; FLUSHDB",
    "SWAPDB": f"{_STRING}; SWAPDB 2 3",
}
DATABASES: Final = {"FLUSHDB": 1, "SWAPDB": 2}  # the other examples use database 0
RESTORED_LIBRARY: Final = _function_library_source("restored")
WITHOUT_EXAMPLE: Final = {
    "CLUSTER|FLUSHSLOT": "an administrative command that only a cluster accepts",
    "PFDEBUG": "a debugging command that changes the encoding of a value, not its content",
    "TRIMSLOTS": "an internal command of slot migration that only a cluster accepts",
}
