"""Runs the unmodified TCL suite of Redis or Valkey against the reference MemoryDB.

    python -m tests.suites.tcl SOURCE OUT [--option answers-as=valkey-8.0] [--only unit/type/set]

SOURCE is a checkout in which `make` has run. The suite runs twice in its external cluster mode:

1. Against the server built in SOURCE, through a proxy that records the commands of each test. A
   test does not apply if it sends a command that Amazon restricts, or if it fails on that server.
   OUT/tests.json lists the tests, and is reused if it exists.
2. Against the reference, which is started anew for each file. The output goes to OUT. An applicable
   test that is never reached counts as failed.

The suite sends each test's name to the server when the test begins, but sends nothing when it ends.
Commands between two tests are therefore attributed to the earlier test.
"""

import argparse
import asyncio
import itertools
import json
import re
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from os import killpg
from pathlib import Path

from harness.redis.resp import RequestParser
from tests.suites.servers import reference_server, single_node_cluster

# docs.aws.amazon.com/memorydb/latest/devguide/restrictedcommands.html
RESTRICTED = (
    "ACL DELUSER", "ACL LOAD", "ACL SAVE", "ACL SETUSER", "BGREWRITEAOF", "BGSAVE",
    "CLUSTER ADDSLOTS", "CLUSTER DELSLOTS", "CLUSTER SETSLOT", "CONFIG", "DEBUG", "MIGRATE",
    "MODULE", "PSYNC", "REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SYNC",
)  # fmt: skip
# Exclude the tests that the suite tags as needing DEBUG, SYNC, SAVE or CONFIG SET maxmemory.
TAGS = "-needs:debug -needs:repl -needs:save -needs:config-maxmemory"
TEST_START_MARKER = b"### Starting test "
MIN_PASS_RATE = 0.98
BASE_PORTS = itertools.count(12_000, 32)  # the suite also uses each port + 10,000


def suite_files(source):
    listed = subprocess.run(
        ["tclsh", "tests/test_helper.tcl", "--list-tests"],
        cwd=source,
        capture_output=True,
        text=True,
        check=True,
    )
    return listed.stdout.split()


def run_suite_file(source, file, port, log, timeout_s):
    """Run one file of the suite, and return how often each test name passed."""
    command = [
        "tclsh",
        "tests/test_helper.tcl",
        "--host",
        "127.0.0.1",
        "--port",
        str(port),
        "--cluster-mode",
        "--durable",
        "--dont-clean",
        "--tags",
        TAGS,
        "--single",
        file,
        "--baseport",
        str(next(BASE_PORTS)),
        "--timeout",
        str(timeout_s),
    ]
    with log.open("wb") as out:
        suite = subprocess.Popen(
            command,
            cwd=source,
            env={"PATH": "/usr/bin:/bin", "TERM": "dumb"},
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            start_new_session=True,
        )
        suite.wait()
    with suppress(ProcessLookupError):
        killpg(suite.pid, signal.SIGKILL)
    text = log.read_text(errors="replace")
    assert f"Testing {file}" in text, f"the suite did not start: see {log}"
    return Counter(re.findall(r"^\[ok\]: (.*) \(\d+ ms\)$", text, re.MULTILINE))


class RecordingProxy:
    """A proxy that records in `tests` each test's name and the restricted commands it sent."""

    def __init__(self, port):
        self.tests = []
        self._port = port

    async def relay(self, reader, writer):
        replies, server = await asyncio.open_connection("127.0.0.1", self._port)
        await asyncio.gather(
            self._forward_stream(reader, server, RequestParser()),
            self._forward_stream(replies, writer),
        )

    async def _forward_stream(self, reader, writer, parser=None):
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                for command in parser.feed(data) if parser else ():
                    self._record_command(command)
                writer.write(data)
                await writer.drain()
        writer.close()

    def _record_command(self, command):
        if command[-1].startswith(TEST_START_MARKER):
            name = command[-1].removeprefix(TEST_START_MARKER).decode(errors="replace")
            self.tests.append((name.rpartition(" in ")[0], set()))
        elif self.tests:
            arguments = [word[:20].decode("latin-1").upper() for word in command[:2]]
            self.tests[-1][1].update({arguments[0], " ".join(arguments)}.intersection(RESTRICTED))


def list_suite_tests(source, file, out):
    """Run a file on the suite's own Redis or Valkey; return [name, reason] for each test.

    The reason explains why the test does not apply to the reference MemoryDB. It is "" if the test
    applies.
    """

    async def listen(port):
        listener = RecordingProxy(port)
        async with await asyncio.start_server(listener.relay, "127.0.0.1", 0) as proxy:
            proxy_port = proxy.sockets[0].getsockname()[1]
            log = out / f"own-{file.replace('/', '-')}.log"
            return listener.tests, await asyncio.to_thread(
                run_suite_file, source, file, proxy_port, log, 300
            )

    (server,) = (
        source.glob("src/valkey-server") if is_valkey(source) else source.glob("src/redis-server")
    )
    with single_node_cluster(server) as port:
        tests, passed = asyncio.run(listen(port))
    found = []
    for name, restricted in tests:
        # Test names are not unique, so each occurrence of a name uses up one recorded pass.
        passed[name] -= 1
        failed = "fails on its own server" if passed[name] < 0 else ""
        found.append([name, ", ".join(sorted(restricted)) or failed])
    return found


def is_valkey(source):
    return (source / "src" / "valkey-server").exists()


def find_failed_tests(args, file, tests):
    """Run a file against the reference MemoryDB, and return two lists of failed tests.

    The first has the tests that apply to MemoryDB, and the second has the others.
    """
    with reference_server(args.option) as port:
        log = args.out / f"{file.replace('/', '-')}.log"
        passed = run_suite_file(args.source, file, port, log, args.patience)
    failed = {True: [], False: []}
    # If tests share a name, attribute a failure to an applicable test, so as not to overstate the
    # pass rate.
    for name, why in sorted(tests, key=lambda test: not test[1]):
        passed[name] -= 1
        if passed[name] < 0:
            failed[not why].append(name)
    applicable = sum(not why for _, why in tests)
    print(f"{file}: {applicable - len(failed[True])} of {applicable}", flush=True)
    for name in failed[True]:
        print(f"    failed: {name}", flush=True)
    return failed[True], failed[False]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("source", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--option", action="append", default=[], help="of the node")
    parser.add_argument("--only", action="append", help="a file of the suite")
    parser.add_argument("--jobs", type=int, default=2, help="files at once")
    parser.add_argument("--patience", type=int, default=600, help="seconds that a test may take")
    parser.add_argument("--list", action="store_true", help="only list the tests")
    args = parser.parse_args()
    args.out.mkdir(parents=True, exist_ok=True)
    test_list_file = args.out / "tests.json"
    with ThreadPoolExecutor(args.jobs) as pool:
        files = json.loads(test_list_file.read_text()) if test_list_file.exists() else {}
        missing = [file for file in args.only or suite_files(args.source) if file not in files]
        found = pool.map(lambda file: list_suite_tests(args.source, file, args.out), missing)
        files.update(zip(missing, found, strict=True))
        test_list_file.write_text(json.dumps(files, indent=1))
        files = {f: t for f, t in files.items() if t and (not args.only or f in args.only)}
        reason_counts = Counter(why for tests in files.values() for _, why in tests)
        applicable = reason_counts.pop("", 0)
        print(
            f"{applicable} tests apply; {reason_counts.total()} do not: "
            f"{dict(reason_counts.most_common())}"
        )
        if args.list:
            return 0
        failed = list(pool.map(lambda file: find_failed_tests(args, file, files[file]), files))
    passed = applicable - sum(len(names) for names, _ in failed)
    others = reason_counts.total() - sum(len(names) for _, names in failed)
    print(f"{passed} of the {applicable} that apply passed: {passed / max(applicable, 1):.1%}")
    print(f"{others} of the {reason_counts.total()} others passed, too")
    return int(passed < MIN_PASS_RATE * applicable)


if __name__ == "__main__":
    sys.exit(main())
