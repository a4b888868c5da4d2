"""Each bug in a command matches its own failure, and no similar one."""

import pytest
from msgspec.structs import replace

from harness.campaigns.clues import FailureFacts, LogLine, PowerFailure
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.operations import Op, Pair
from harness.plugins.fuzzers.differential.checker import CHECKS, NoMismatches
from harness.redis.track_record import RedisBugs, symptoms
from tests.support.runs.clues import checked_clues, is_of_commands, redis_8_run

REDIS, VALKEY = "Redis 8.8.0", "Valkey 9.1.0"
MS = 10**6

# --- minimized scripts of the workload `differential`


def bug_of(found: MismatchFound, version: str = REDIS) -> str:
    check = next(name for name in CHECKS if found.mismatch.comparison in CHECKS[name])
    (clues,) = checked_clues(
        redis_8_run(found, version=version), check, NoMismatches(CHECKS[check])
    )
    return clues.bug


def with_script(script: str, **mismatch) -> MismatchFound:
    lines = script.split("; ")
    last = lines[-1].split()[0]
    return MismatchFound(
        mismatch=Mismatch(key="k", **mismatch),
        at=1,
        script=lines,
        last_write=last,
        trigger=last,
        trials=1,
        reproduced=1,
    )


KEEPTTL = "HPEXPIRE k 1 FIELDS 1 f; DEBUG SLEEP 0.003; HSETEX k KEEPTTL FIELDS 1 f v"
EXPIRED_FIELD = "HPEXPIRE k 2 FIELDS 1 f"
SATURATE = f"BITFIELD k OVERFLOW SAT SET i5 2 {-(2**63)}"
BOTH_FIELDS, ONE_FIELD = "hash [[f, v], [g, w]]", "hash [[g, w]]"
HASH = {"comparison": "replica", "type": "hash"}
LOST_TTL = HASH | {
    "aspect": "expiry",
    "expected": f"{ONE_FIELD}, expires at 9 ms",
    "actual": ONE_FIELD,
}
LOST_HASH = HASH | {"aspect": "existence", "expected": "hash [[f, v]]", "actual": "nothing"}
SERVERS = {"restore-ttl-overflow": "Redis 7.4.0"}
SERVERS |= dict.fromkeys(("revived-field", "hsetex-repeated-ttl", "keepttl-drops-key-ttl"), VALKEY)
SCRIPTED_BUGS = {
    "empty-stream-node": with_script(
        "XDEL k 2; XTRIM k MINID 2", comparison="rdb", aspect="data rejected", failure=True
    ),
    "vector-set-rewrite": with_script(
        "VADD k VALUES 1 1 a; CONFIG SET aof-use-rdb-preamble no; BGREWRITEAOF",
        comparison="aof-rewrite",
        aspect="signal 11",
        failure=True,
    ),
    "vector-update": with_script(
        "VADD k VALUES 1 1 a; VADD k VALUES 1 2 a",
        comparison="replica",
        type="vectorset",
        aspect="vector",
    ),
    "empty-vector-attribute": with_script(
        'VADD k VALUES 1 1 a SETATTR ""', comparison="rdb", type="vectorset", aspect="attributes"
    ),
    "hpersist-after-expiry": with_script("HPERSIST k FIELDS 1 f", **LOST_HASH),
    "revived-field": with_script(
        f"{EXPIRED_FIELD}; HEXPIRE k 1000 FIELDS 2 f g",
        **HASH,
        aspect="value",
        expected=ONE_FIELD,
        actual=BOTH_FIELDS,
    ),
    "hsetex-repeated-ttl": with_script("HSETEX k EX 100 EX 200 FIELDS 1 f v", **LOST_HASH),
    "fnx-on-expired-field": with_script(f"{EXPIRED_FIELD}; HSETEX k FNX FIELDS 1 f w", **LOST_TTL),
    "keepttl-drops-key-ttl": with_script(
        "HSETEX k PX 2 FIELDS 1 f v; HSETEX k KEEPTTL FIELDS 1 f w", **LOST_TTL
    ),
    "msetex-on-expired-key": with_script(
        "MSETEX 3 j a j b k c XX PXAT 1",
        comparison="replica",
        type="string",
        aspect="existence",
        expected="nothing",
        actual="string old",
    ),
    "restore-ttl-overflow": with_script(
        f"RESTORE k {2**63 - 1} payload",
        comparison="replica",
        aspect="failed commands",
        logged="'Invalid TTL value, must be >= N' for RESTORE",
    ),
    "hexpire-on-expired-field": with_script(
        f"{EXPIRED_FIELD}; HPEXPIRE k 100000 FIELDS 1 f",
        comparison="replies",
        aspect="result of HEXPIRE",
        command="HPEXPIRE",
        expected="[-2]",
        actual="[1] for HPEXPIRE k 100000 FIELDS 1 f",
    ),
    "bitfield-saturation": with_script(
        SATURATE, comparison="replies", aspect="result of BITFIELD", command="GET"
    ),
    "approximate-trim": with_script(
        "XTRIM k MINID ~ 2 DELREF", comparison="replica", type="stream", aspect="value"
    ),
    "msetex-repeated-ttl": with_script(
        "MSETEX 1 k v EX 1 EX 2", comparison="replica", type="string", aspect="existence"
    ),
    "keepttl-on-expired-field": with_script(
        KEEPTTL, comparison="replies", aspect="result of HSETEX", command="HGETALL"
    ),
}


@pytest.mark.parametrize("id", SCRIPTED_BUGS)
def test_a_match_needs_the_version_and_every_command(id: str) -> None:
    found, server = SCRIPTED_BUGS[id], SERVERS.get(id, REDIS)
    assert bug_of(found, server).startswith(id)
    assert not bug_of(found, f"{server.split()[0]} 99.0.0")
    for line in found.script:
        rest = [each for each in found.script if each != line]
        trigger = found.trigger if line != found.script[-1] else "SET"
        assert not bug_of(replace(found, script=rest, trigger=trigger), server)


@pytest.mark.parametrize(
    ("id", "changes"),
    [
        ("vector-set-rewrite", {"aspect": "rdb.c:1"}),
        ("empty-vector-attribute", {"aspect": "vector"}),
        ("hpersist-after-expiry", {"aspect": "expiry"}),
        ("hpersist-after-expiry", {"comparison": "continued"}),
        ("hpersist-after-expiry", {"actual": BOTH_FIELDS}),
        ("revived-field", {"actual": "hash [[f, v], [g, x]]"}),
        ("hsetex-repeated-ttl", {"actual": "hash [[f, x]]"}),
        ("fnx-on-expired-field", {"actual": f"{ONE_FIELD}, expires at 8 ms"}),
        ("keepttl-drops-key-ttl", {"expected": ONE_FIELD}),
        ("msetex-on-expired-key", {"expected": "string c", "actual": "nothing"}),
        ("restore-ttl-overflow", {"logged": "'Bad data format' for RESTORE"}),
        ("hexpire-on-expired-field", {"actual": "[0] for HPEXPIRE k 100000 FIELDS 1 f"}),
        ("bitfield-saturation", {"command": "PTTL"}),
        ("approximate-trim", {"type": "list"}),
        ("keepttl-on-expired-field", {"command": "HPTTL"}),
        ("keepttl-on-expired-field", {"type": "reply"}),
    ],
)
def test_a_match_needs_the_symptom(id: str, changes: dict[str, str]) -> None:
    found = SCRIPTED_BUGS[id]
    assert not bug_of(
        replace(found, mismatch=replace(found.mismatch, **changes)), SERVERS.get(id, REDIS)
    )


@pytest.mark.parametrize(
    ("id", "old", "new"),
    [
        ("revived-field", "k 2 FIELDS", "k 20000 FIELDS"),
        ("revived-field", "HEXPIRE k", "HEXPIRE other"),
        ("hsetex-repeated-ttl", "EX 100 ", ""),
        ("fnx-on-expired-field", "FNX", "FXX"),
        ("keepttl-drops-key-ttl", "PX 2", "PX 20000"),
        ("msetex-on-expired-key", "j b", "i b"),
        ("msetex-on-expired-key", "XX", "NX"),
        ("msetex-on-expired-key", "PXAT 1", "PXAT 4000000000000"),
        ("restore-ttl-overflow", str(2**63 - 1), "1000"),
        ("bitfield-saturation", "i5", "i64"),
    ],
)
def test_a_match_needs_the_arguments(id: str, old: str, new: str) -> None:
    found = SCRIPTED_BUGS[id]
    script = [line.replace(old, new) for line in found.script]
    assert not bug_of(replace(found, script=script), SERVERS.get(id, REDIS))


@pytest.mark.parametrize(
    ("fields", "id"),
    [
        ({"logged": "'ERR syntax error' for MSETEX"}, "msetex-repeated-ttl"),
        ({"logged": "'ERR syntax error' for SET"}, ""),
        ({"failure": True, "actual": "Stream listpack bad entry count"}, "empty-stream-node"),
        ({"failure": True, "actual": "Duplicate set members"}, ""),
    ],
)
def test_the_text_of_a_server_identifies_a_bug_without_a_script(fields, id: str) -> None:
    mismatch = Mismatch(comparison="aof", aspect="data rejected", **fields)
    assert bug_of(MismatchFound(mismatch=mismatch, at=1)).partition(" ")[0] == id


# --- histories and logs


def facts(server: str, **fields) -> FailureFacts:
    empty = dict.fromkeys(("error", "quote", "trigger"), "") | {"mismatch": None, "script": []}
    usual = {"rank": "wrong", "fault_tags": frozenset(), "settings": {}, "write_concern": "none"}
    return FailureFacts(server=server, **empty | usual | {"workload": "commands"} | fields)


def history(steps: dict[int, tuple[str, object]]) -> list[Pair]:
    """Return the writes that n1 executed at some times in ms, given their commands and replies."""
    pairs = []
    for ms, (line, reply) in sorted(steps.items()):
        invoke = Op(ms, ms * MS, "invoke", 0, "write", [0, [line.split(), None, ms, None]])
        value = [0, [line.split(), reply, ms, ms + 1]]
        pairs.append(Pair(invoke, Op(ms + 1, (ms + 1) * MS, "ok", 0, "write", value, node="n1")))
    return pairs


def diverged(server, steps, primary: str, replica: str, nodes=("n2", "n1")) -> FailureFacts:
    found = Mismatch(
        comparison="replica", aspect="value", key="k", type="hash", expected=primary, actual=replica
    )
    return facts(
        server,
        check="copies",
        mismatch=found,
        nodes=nodes,
        start_ns=5000 * MS,
        history=history(steps),
    )


def wrong_reply(steps, log: dict[int, str] | None = None) -> FailureFacts:
    lines = [LogLine(ms * MS, text) for ms, text in sorted((log or {}).items())]
    return facts(
        VALKEY, check="linearizable", operations=history(steps), nodes=["n1"], logs={"n1": lines}
    )


SHORT_TTL = {0: ("HSET k f v g w", 2), 10: ("HPEXPIRE k 200 FIELDS 1 f", [1])}
PERSISTED = SHORT_TTL | {20: ("HPERSIST k FIELDS 2 g f", [-1, 1])}
REVIVED = SHORT_TTL | {300: ("HEXPIRE k 1000 FIELDS 2 f g", [-2, 1])}
LONG_TTL = {10: ("HEXPIRE k 200 FIELDS 1 f", [1])}
OVERWRITTEN = {400: ("HSET k f v", 0)}
READ = "XREADGROUP GROUP g c STREAMS k"
PENDING = {
    0: ("XGROUP CREATE k g 0 MKSTREAM", "OK"),
    10: ("XADD k 1-0 f v", "1-0"),
    20: ("XADD k 2-0 f v", "2-0"),
    30: (f"{READ} >", [["k", [["1-0", ["f", "v"]], ["2-0", ["f", "v"]]]]]),
    40: ("XTRIM k MAXLEN 1", 1),
    900: (f"{READ} 0", [["k", [["2-0", ["f", "v"]]]]]),
}
REWRITE = {
    100: "Background append only file rewriting started by pid 7",
    200: "Background AOF rewrite finished successfully",
    300: "DB loaded from base file appendonly.aof.2.base.aof: 0.070 seconds",
}


def saturated(command: str, reply: int) -> FailureFacts:
    return wrong_reply({0: (command, [0]), 10: ("BITFIELD k GET i5 2", [reply])})


def operation(ms: int, f: str, value: object, node: str = "n1", how: str | None = None) -> Pair:
    invoke = Op(ms, ms * MS, "invoke", 0, f, [0, value], how=how)
    return Pair(invoke, replace(invoke, type="ok", node=node))


def ttl_read(left_ms: int, node: str) -> FailureFacts:
    operations = [operation(0, "set", 60_000), operation(4000, "left", left_ms, node)]
    return facts("Redis 6.2.6", check="ttl", id="ttl-changed", operations=operations)


def duplicated(how: str, sharded: list[int], ordinary: tuple[int, ...] = (7, 7)) -> FailureFacts:
    received = {"SUBSCRIBE a": {"heard": [*ordinary]}, "SSUBSCRIBE a": {"heard": sharded}}
    return facts(
        "Redis 7.0.0",
        check="messages",
        id="message-duplicated",
        operations=[operation(0, "listen", received)],
        history=[operation(1, "publish-script", 7, how=how)],
    )


def lost_at(ms: int, node: str = "n1", appendfsync: str = "always") -> FailureFacts:
    return facts(
        "Redis 7.0.0",
        check="set",
        lost=operation(ms, "add", 1, node),
        settings={"appendfsync": appendfsync},
        power_failures=[PowerFailure(500 * MS, {"n1"})],
        logs={"n1": [LogLine(100 * MS, REWRITE[100]), LogLine(600 * MS, "Redis is starting oO0")]},
    )


def assertion(server: str, text: str, dual_channel: str = "yes") -> FailureFacts:
    settings = {"dual-channel-replication-enabled": dual_channel}
    error = f"a.c:1 '{text}' is not true"
    return facts(server, check="crashes", rank="crash", error=error, settings=settings)


BLOCKED_LOAD = assertion(REDIS, "(fakeClient->flags & CLIENT_BLOCKED) == 0")


def written_at(
    node: str, write: str = "MSETEX 1 k v", type: str = "none", **fields
) -> FailureFacts:
    """A write at one node, and then a read at n1."""
    first, read = history({0: (write, 1), 10: ("TYPE k", type)})
    pairs = [Pair(first.invoke, replace(first.done, node=node)), read]
    return facts(
        VALKEY, **{"check": "linearizable", "operations": pairs, "history": pairs} | fields
    )


STRAY = {"check": "slots", "cause": "keys in foreign slots"}
EXPORT = [
    LogLine(-1, "Beginning snapshot of slot migration"),
    LogLine(10**12, "Slot migration finished. State: success"),
]
NO_REPLICAS = "listLength(server.replicas) == 0"
# For each bug, failures that must match it, and similar failures that must match no bug.
RECORDED_BUGS = {
    "misrouted-msetex": (
        [
            written_at("n2"),
            written_at("n2", nodes=["n2"], **STRAY),
            written_at("n1", logs={"n1": EXPORT}),
        ],
        {
            "the owner of the slot": written_at("n1"),
            "another node's migration": written_at("n1", logs={"n2": EXPORT}),
            "another command": written_at("n2", "SETNX k v"),
            "another wrong reply": written_at("n2", type="list"),
            "keys of another node": written_at("n2", nodes=["n2", "n3"], **STRAY),
        },
    ),
    "hpersist-after-expiry": (
        [
            diverged(REDIS, PERSISTED, BOTH_FIELDS, ONE_FIELD),
            diverged(REDIS, PERSISTED, ONE_FIELD, BOTH_FIELDS, nodes=("n1", "n2")),
        ],
        {
            "no HPERSIST": diverged(REDIS, SHORT_TTL, BOTH_FIELDS, ONE_FIELD),
            "another field": diverged(REDIS, PERSISTED, BOTH_FIELDS, "hash [[f, v]]"),
            "a further field": diverged(REDIS, PERSISTED, BOTH_FIELDS, "nothing"),
            "a wrong value": diverged(REDIS, PERSISTED, BOTH_FIELDS, "hash [[g, x]]"),
            "a long TTL": diverged(REDIS, PERSISTED | LONG_TTL, BOTH_FIELDS, ONE_FIELD),
            "a later HSET": diverged(REDIS, PERSISTED | OVERWRITTEN, BOTH_FIELDS, ONE_FIELD),
            "the executing node": diverged(REDIS, PERSISTED, ONE_FIELD, BOTH_FIELDS),
            "an excerpt": diverged(REDIS, PERSISTED, BOTH_FIELDS, f"{ONE_FIELD}… (sha256 1f)"),
        },
    ),
    "revived-field": (
        [diverged(VALKEY, REVIVED, ONE_FIELD, BOTH_FIELDS)],
        {
            "no command": diverged(VALKEY, SHORT_TTL, ONE_FIELD, BOTH_FIELDS),
            "a missing field": diverged(VALKEY, REVIVED, BOTH_FIELDS, ONE_FIELD),
            "a long TTL": diverged(VALKEY, REVIVED | LONG_TTL, ONE_FIELD, BOTH_FIELDS),
            "a later HSET": diverged(VALKEY, REVIVED | OVERWRITTEN, ONE_FIELD, BOTH_FIELDS),
            "no propagation": diverged(
                VALKEY,
                REVIVED | {300: ("HPERSIST k FIELDS 2 f g", [-2, -1])},
                ONE_FIELD,
                BOTH_FIELDS,
            ),
        },
    ),
    "deleted-pending-entry": (
        [wrong_reply(PENDING, REWRITE), wrong_reply(PENDING | {900: ("XACK k g 1-0", 0)}, REWRITE)],
        {
            "no restart": wrong_reply(PENDING, REWRITE | {300: "Ready"}),
            "a preamble": wrong_reply(
                PENDING, REWRITE | {300: REWRITE[300].replace("e.aof", "e.rdb")}
            ),
            "a live entry too": wrong_reply(PENDING | {900: (f"{READ} 0", [["k", []]])}, REWRITE),
            "a deletion after the rewrite": wrong_reply(
                PENDING | {40: ("XLEN k", 2), 150: PENDING[40]}, REWRITE
            ),
            "another wrong reply": wrong_reply(PENDING | {900: ("XLEN k", 2)}, REWRITE),
        },
    ),
    "bitfield-saturation": (
        [saturated(SATURATE, 15)],
        {
            "another result": saturated(SATURATE, 14),
            "a small number": saturated(SATURATE.replace(str(-(2**63)), "-100"), 15),
            "another mode": saturated(SATURATE.replace("SAT", "WRAP"), 15),
        },
    ),
    "vector-set-unloadable-aof": (
        [replace(BLOCKED_LOAD, workload="differential"), replace(BLOCKED_LOAD, script=["VADD v"])],
        {
            "another assertion": replace(
                assertion(REDIS, "fakeClient->bufpos == 0"), script=["VADD v"]
            ),
            "a workload without vectors": BLOCKED_LOAD,
            "another command": replace(BLOCKED_LOAD, script=["BLPOP k 0"]),
        },
    ),
    "relative-ttl": (
        [ttl_read(57_000, "n2")],
        {
            "the same node": ttl_read(57_000, "n1"),
            "an early expiry": ttl_read(50_000, "n2"),
            "more than the whole TTL": ttl_read(61_000, "n2"),
        },
    ),
    "sharded-message-as-ordinary": (
        [duplicated("PUBLISH SPUBLISH", []), duplicated("SPUBLISH", [], (7,))],
        {
            "no SPUBLISH": duplicated("PUBLISH", []),
            "an unknown message": duplicated("SPUBLISH", [], (7, 8)),
            "a sharded delivery": duplicated("PUBLISH SPUBLISH", [7]),
        },
    ),
    "unsynced-directory": (
        [lost_at(300)],
        {
            "before the rewrite": lost_at(50),
            "after the power failure": lost_at(700),
            "another node": lost_at(300, "n2"),
            "periodic syncs": lost_at(300, appendfsync="everysec"),
        },
    ),
    "chained-replica-crash": (
        [assertion("Valkey 8.0.1", NO_REPLICAS)],
        {
            "a single channel": assertion("Valkey 8.0.1", NO_REPLICAS, "no"),
            "another assertion": assertion("Valkey 8.0.1", "server.primary == NULL"),
        },
    ),
}


@pytest.mark.parametrize("id", RECORDED_BUGS)
def test_a_recorded_failure_matches_and_no_similar_one(id: str) -> None:
    matching, similar = RECORDED_BUGS[id]
    identify = RedisBugs().identify
    assert [identify(each).partition(" ")[0] for each in matching] == [id] * len(matching)
    assert {name: identify(each) for name, each in similar.items()} == dict.fromkeys(similar, "")


def test_every_bug_has_a_similar_failure() -> None:
    """test_symptoms.py has the same test for the symptoms of all other modules."""
    bugs = {bug.id for bug, test in symptoms().items() if is_of_commands(test)}
    assert bugs == {*SCRIPTED_BUGS, *(id for id, (_, similar) in RECORDED_BUGS.items() if similar)}
