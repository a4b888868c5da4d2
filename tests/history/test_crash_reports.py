"""Tests that crashes are detected from logs and exit codes.

Repeats of the same crash must be attributed to the same cause.
"""

import random

import pytest

from harness.history.server_logs.crash_reports import failed_start_reason, find_crashes
from tests.support.exploration import seeds

# Log templates. `{p}` is the line prefix of a Redis server, and `{c}` that of its forked child. All
# placeholders are filled with random values, because they differ between real runs.
READY = "{p} Ready to accept connections"
REPORT = "=== REDIS BUG REPORT START: Cut & paste starting from here ==="
END = "=== REDIS BUG REPORT END. Make sure to include from START to END. ===\nSuspect RAM error?"
SEGV = (
    f"{REPORT}\n{{p}} Redis 7.0.15 crashed by signal: 11, si_code: 1\n"
    "{p} Accessing address: {address}\nEIP:\n{dir}/redis-server *:{n}(dictFind+0x26f)[{address}]"
)
ASSERTION = f"{REPORT}\n{{p}} === ASSERTION FAILED ===\n{{p}} ==> t_set.c:12 'len > 0' is not true"
ASSERTION_CAUSE = "t_set.c:12 'len > 0' is not true"
ABORT = "{p} valkey 9.1.2 crashed by signal: 6, si_code: -6"
TRUNCATED = "Fatal error: the truncated file is not the last file"
PORT_IN_USE = "{p} Could not create server TCP listening socket *:{n}: bind: Address already in use"

# Each case is a log, an exit code (None if the process is still running), and the expected crashes
# as (kind, cause, whether the crash was fatal).
CASES = [
    ("", -11, [("signal", "SIGSEGV", True)]),
    ("", -7, [("signal", "SIGBUS", True)]),
    ("", 132, [("signal", "SIGILL", True)]),
    ("Floating point exception", 136, [("signal", "SIGFPE", True)]),
    ("", 134, [("signal", "SIGABRT", True)]),
    (f"{SEGV}\n{END}", -11, [("signal", "SIGSEGV in dictFind", True)]),
    (f"{SEGV}\n{END}\nSegmentation fault", 139, [("signal", "SIGSEGV in dictFind", True)]),
    # a wrapper script hides the signal
    (f"{SEGV}\n{END}", 0, [("signal", "SIGSEGV in dictFind", True)]),
    (SEGV, -9, [("signal", "SIGSEGV in dictFind", False)]),  # killed while it wrote the bug report
    (SEGV.replace("si_code: 1", "si_code: 0"), -11, [("signal", "SIGSEGV", True)]),
    (f"{SEGV}\n{END}\n{READY}", None, [("signal", "SIGSEGV in dictFind", False)]),
    # the crash handler itself segfaults
    (f"{REPORT}\n{ABORT}", -11, [("signal", "SIGABRT", True)]),
    (f"{ASSERTION}\n{END}\n{READY}", 1, [("assertion", ASSERTION_CAUSE, False)]),
    (f"{ASSERTION}\n{ABORT}\n{END}", -6, [("assertion", ASSERTION_CAUSE, True)]),
    # before Redis 6.2, assertions end in SIGSEGV
    (f"{ASSERTION}\n{END}", -11, [("assertion", ASSERTION_CAUSE, True)]),
    (
        f"{ASSERTION.replace('{p}', '{c}')}\n{END}\n{{p}} Background saving terminated by signal 6",
        -11,
        [("assertion", ASSERTION_CAUSE, False), ("signal", "SIGSEGV", True)],
    ),
    ("{p} Background AOF rewrite terminated by signal 11", None, [("signal", "SIGSEGV", False)]),
    (
        "{p} Guru Meditation: Unknown type of key{n} #rdb.c:510",
        -6,
        [("assertion", "panic at rdb.c:510", True)],
    ),
    (
        f"db: {{dir}}/raft.c:42: apply: Assertion `i == 1' failed.\n{ABORT}",
        -6,
        [("assertion", "raft.c:42: apply: Assertion `i == 1' failed", True)],
    ),
    (
        f"{{p}} REDIS RAFT PANIC at index {{n}}\n{ABORT}",
        -6,
        [("assertion", "REDIS RAFT PANIC at index N", True)],
    ),
    *(
        (
            f"{{p}}\n\n!!!!!!\nDB PANIC\n!!!!!!\n\nindex {{n}} is missing\n{end}",
            code,
            [("assertion", "DB PANIC: index N is missing", True)],
        )
        for end, code in [("", 1), (ABORT, -6)]
    ),
    # a call through a null pointer has no EIP
    (
        "{c} Redis 8.8.0 crashed by signal: 11, si_code: 1\n\n/lib/libc.so.6(+0x3c050)[{address}]\n"
        "db(invalidFunctionWasCalled+0x0)[{address}]\ndb(rewriteModuleObject+0x61)[{address}]",
        None,
        [("signal", "SIGSEGV in rewriteModuleObject", False)],
    ),
    # the faulting function is static, or belongs to the C library
    *(
        (
            f"{{p}} Redis 6.0 crashed by signal: 11\nEIP:\n{top}\n\nBacktrace:\n"
            f"db(sigsegvHandler+0x1)[0x1]\n{top}\ndb(+0x2)[0x2]\ndb(apply+0x3)[{{address}}]",
            -11,
            [("signal", "SIGSEGV in apply", True)],
        )
        for top in ("db(+0x26f)[{address}]", "/lib/libc.so.6(free+0x1)[{address}]")
    ),
    (
        "panic: runtime error\n[signal SIGSEGV: addr={address}]\n\ngoroutine {n} [running]:\n"
        "runtime.sigpanic()\n\t{dir}/a.go:1 +0x1\nexample.org/db/raft.(*node).step({address})",
        2,
        [("signal", "SIGSEGV in raft.(*node).step", True)],
    ),
    (
        "panic: tocommit({n}) is out of range\n\ngoroutine {n} [running]:",
        2,
        [("assertion", "panic: tocommit(N) is out of range", True)],
    ),
    (
        "thread 'main' panicked at src/log.rs:7:9:",
        101,
        [("assertion", "thread 'main' panicked at log.rs:7:N:", True)],
    ),
    (
        'Traceback (most recent call last):\n  File "{dir}/node.py", line 7, in f\n'
        "AssertionError: {n}",
        1,
        [("assertion", "AssertionError at node.py:7", True)],
    ),
    (
        "{time} [{n}] LOG:  server process (PID {n}) was terminated by signal 11: "
        "Segmentation fault",
        None,
        [("signal", "SIGSEGV", False)],
    ),
    (f"{{p}} {TRUNCATED}", 1, [("data", TRUNCATED, True)]),
    (
        "{p} Bad file format reading the append only file a.{n}.incr.aof: make a backup of it",
        1,
        [("data", "Bad file format reading the append only file a.N.incr.aof", True)],
    ),
    (
        "{p} Unable to obtain the AOF file a.{n}.rdb length. stat: No such file or directory",
        1,
        [
            (
                "data",
                "Unable to obtain the AOF file a.N.rdb length. stat: No such file or directory",
                True,
            )
        ],
    ),
    (
        "{time} checksum mismatch in {dir}/{n}.wal at {address}",
        1,
        [("data", "checksum mismatch in N.wal at N", True)],
    ),
    # The remaining logs and exit codes are not evidence of a crash.
    *((READY, code, []) for code in (-9, -15, 137, 143, 0, 1, 255, None)),
    ("{p} Background saving terminated by signal 9", None, []),
    (PORT_IN_USE, 1, []),
    ("config: assert-on-failure=no\nunknown option", 1, []),
    (f"warning: an assertion failed in a plugin, which is ignored\n{PORT_IN_USE}", 1, []),
    ("panic: listen tcp :{n}: bind: address already in use", 2, []),
    (f"{{p}} {TRUNCATED}", -9, []),
    (f"{{p}} Wrong RDB checksum\n{READY}", 1, []),
    ("{p} Can't handle RDB format version 12\n{p} Fatal error loading the DB: Invalid", 1, []),
    ("{p} Fatal error loading the DB: Too many open files. Exiting.", 1, []),
    ("{p} Unable to obtain the AOF file a.rdb length. stat: Input/output error", 1, []),
    ("{p} Out Of Memory allocating {n} bytes!\n{p} Guru Meditation: OUT OF MEMORY #a.c:1", -6, []),
    ("thread 'worker' panicked at src/log.rs:7:9:", None, []),
    ("panic: recovered\n" + "{time} serving\n" * 9, 1, []),
    ('{p} client->argv[1] = "Redis 7 crashed by signal: 11"', None, []),
    ("Traceback (most recent call last):\nTimeoutError", 1, []),
]


def render_log_template(template: str, rng: random.Random) -> list[str]:
    clock = ":".join(f"{rng.randrange(24):02}" for _ in range(3)) + f".{rng.randrange(1000):03}"
    stamp = f"{rng.randint(1, 28):02} Dec 2026 {clock} #"
    return template.format(
        p=f"{rng.randrange(99999)}:{rng.choice('MS')} {stamp}",
        c=f"{rng.randrange(99999)}:C {stamp}",
        n=rng.randrange(10**6),
        address=hex(rng.getrandbits(48)),
        dir="/" + "/".join(rng.sample(["tmp", "run-a", "data", "x.y", "n1"], 3)),
        time=f"2026-12-{rng.randint(1, 28):02} {clock} UTC",
    ).split("\n")


@pytest.mark.parametrize(("template", "code", "expected"), CASES)
def test_the_cause_does_not_depend_on_pids_times_addresses_or_folders(
    template: str, code: int | None, expected: list[tuple[str, str, bool]]
) -> None:
    for seed in seeds(20):
        log = render_log_template(template, random.Random(seed))
        found = find_crashes("n1", log, code=code, exited=code is not None, restarted=True)
        assert [(each.kind, each.cause, each.fatal) for each in found] == expected, log
        assert all(any(each.quote in " ".join(line.split()) for line in log) for each in found)


def test_load_failure_on_first_start_is_not_a_crash() -> None:
    assert not find_crashes("n1", [TRUNCATED], code=1, exited=True)


def test_a_failed_start_is_explained_by_the_reason_for_rejecting_a_snapshot() -> None:
    reason = "Internal error in RDB reading offset 0, function at rdb.c:3347 -> bad entry count"
    last = "Terminating server after rdb file reading failure."
    assert failed_start_reason([READY, reason, last], 1) == reason
    report = ["[offset 0] Checking RDB file", "--- RDB ERROR DETECTED ---", "[info] 4 keys read"]
    assert failed_start_reason([READY, reason, *report, last], 1) == reason
    assert failed_start_reason([reason, *[READY] * 3, "no peers"], 1) == "no peers"


def test_a_fatal_signal_counts_even_if_the_exit_was_expected() -> None:
    assert [each.cause for each in find_crashes("n1", [], code=139)] == ["SIGSEGV"]


def test_a_kvrocks_crash_counts_before_its_stack_trace_is_complete() -> None:
    log = [
        "[E][signal_util.h:34] Ooops! Apache Kvrocks version 2.14.0 got signal: Aborted (6)",
        "#0  0x00005605204bf166 in SegvHandler at signal_util.h:35",
        "#1  0x00005605204bf167 in std::terminate() at eh_terminate.cc:58",
        "#2  0x00005605206cdc88 in redis::Database::Sort(int) at redis_db.cc:1",
    ]
    (early,), (late,) = find_crashes("n1", log[:1]), find_crashes("n1", log, code=-6, exited=True)
    assert (early.cause, early.fatal) == ("SIGABRT", False)
    assert (late.cause, late.fatal) == ("SIGABRT in redis::Database::Sort", True)
