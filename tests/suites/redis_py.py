"""Runs redis-py's unmodified tests on the reference MemoryDB and on Redis in cluster mode.

    python -m tests.suites.redis_py SOURCE OUT [--python PROGRAM] [--only tests/test_lock.py]

SOURCE is a checkout of redis-py. PROGRAM is a Python interpreter that has the suite's dependencies.
The script prints the tests that pass on Redis but fail on the reference. Some tests always connect
to port 6379, so the script refuses to start while that port is in use.
"""

import argparse
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

from harness.redis.binaries import find_server
from tests.suites.servers import reference_server, single_node_cluster

TEST_TOPICS = (
    "commands",
    "encoding",
    "function",
    "lock",
    "monitor",
    "pipeline",
    "pubsub",
    "scripting",
)
FILES = [
    *(f"tests/test_{name}.py" for name in (*TEST_TOPICS, "cache", "hash")),
    *(f"tests/test_asyncio/test_{name}.py" for name in TEST_TOPICS if name != "function"),
]
# This script hides cluster mode from the suite, which would otherwise use cluster clients and skip
# most of its tests.
STANDALONE_PYTEST_SCRIPT = """
import sys, pytest
class Plain:
    @pytest.hookimpl(trylast=True)
    def pytest_sessionstart(self):
        sys.modules["tests.conftest"].REDIS_INFO["cluster_enabled"] = False
sys.exit(pytest.main(sys.argv[1:], plugins=[Plain()]))
"""


def run_test_file(args, file, server, name):
    """Run a file against a server; return the error of each test, "" if it passed."""
    report = args.out.absolute() / f"{name}-{file.replace('/', '-')}.xml"
    with server as port, report.with_suffix(".log").open("wb") as log:
        subprocess.run(
            [
                args.python,
                "-c",
                STANDALONE_PYTEST_SCRIPT,
                file,
                f"--redis-url=redis://127.0.0.1:{port}/0",
                "--redis-cluster-nodes=1",
                "-m",
                "not onlycluster and not redismod and not replica",
                "-p",
                "no:cacheprovider",
                "--timeout=20",
                "--tb=native",
                f"--junitxml={report}",
            ],
            cwd=args.source,
            stdout=log,
            stderr=log,
            check=False,
        )
    return {
        f"{case.get('classname')}.{case.get('name')}": " ".join(
            each.get("message") or each.tag for each in case if not each.tag.startswith("system")
        )
        for case in ElementTree.parse(report).iter("testcase")
    }


def compare_with_redis(args, file):
    """Return the number of passes on Redis, and the errors of those that fail on MemoryDB."""
    redis_errors = run_test_file(args, file, single_node_cluster(find_server("redis")), "redis")
    reference_errors = run_test_file(args, file, reference_server(), "reference")
    passing = [name for name, error in redis_errors.items() if not error]
    return len(passing), {
        name: reference_errors.get(name, "not run")
        for name in passing
        if reference_errors.get(name, 1)
    }


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("source", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--python", default=sys.executable)
    parser.add_argument("--only", action="append", help="a file of the suite")
    args = parser.parse_args()
    try:
        socket.create_server(("127.0.0.1", 6379)).close()
    except OSError:
        sys.exit("port 6379 is in use, and some tests would write there: stop its server")
    args.out.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(3) as pool:
        found = list(pool.map(lambda file: compare_with_redis(args, file), args.only or FILES))
    failed = {name: error for _, errors in found for name, error in errors.items()}
    for name, error in failed.items():
        print(f"{name}: {error[:200]!r}")
    print(
        f"{sum(count for count, _ in found)} tests pass on Redis; {len(failed)} of them fail here"
    )
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
