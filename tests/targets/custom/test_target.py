"""Operating a described cluster: leaders, membership, and whole runs."""

import asyncio
import itertools
import json
import sys
from unittest.mock import AsyncMock

import pytest

from harness import CommandResult, EnvironmentFailed
from tests.conftest import ROOT
from tests.support.environments.custom_targets import database_of
from tests.support.exploration import soak
from tests.support.runs.warm import run_warm

CLUSTER = """
start = "true {id} {peers}"
peer = "{node}"
leader = { run = "true leader", match = 'leads(?P<term>\\d*)' }
member = { run = "true member", match = '{node}=(?P<member>\\w+)' }
remove = "true remove {member}"
add = "true add {id}"
"""
REDIS = """
time-limit = 1
rate = 200
nodes = 1
[database]
protocol = "redis"
workloads = ["counter"]
start = "redis-server --bind {host} --port {port}"
"""
MISTAKEN_MEMBER = """
member = { send = "PING", match = "{node}" }
remove.send = "PING"
add.send = "PING"
start-timeout = 3
"""


def scripted(folder, reply, nodes=3):
    """Return a database whose commands print `reply(node, arguments)`, or fail if it is None."""
    database = database_of(folder, CLUSTER, nodes)

    async def execute(spec, *, timeout_s):
        output = reply(spec.name, spec.argv[1:])
        return CommandResult(int(output is None), output or "", "")

    database.env.execute = execute
    return database


def test_only_the_first_start_of_the_first_node_bootstraps(tmp_path):
    database = database_of(tmp_path, 'start = "true"\nbootstrap-arguments = "--new {node}"', 2)
    database.env.start, database.env.state = AsyncMock(), AsyncMock(return_value="dead")
    database.settle = database._require_listening = AsyncMock()
    for step in (database.start(), database.restart("n1"), database.restart_empty("n1")):
        asyncio.run(step)
    arguments = [call.args[0].argv[1:] for call in database.env.start.call_args_list]
    assert arguments == [["--new", "n1"], [], [], []]


def test_the_newest_leader_comes_first(tmp_path):
    outputs = {"n1": "leads"}
    database = scripted(tmp_path, lambda node, _: outputs.get(node))
    assert asyncio.run(database.leaders()) == ["n1"]
    outputs["n3"] = "leads"
    assert [asyncio.run(database.leaders()) for _ in range(2)] == [["n3", "n1"]] * 2
    outputs |= {"n1": "leads10", "n3": "leads9"}
    assert asyncio.run(database.leaders()) == ["n1", "n3"]


def test_a_term_that_is_no_number_is_reported_at_once(tmp_path):
    database = database_of(tmp_path, CLUSTER.replace("\\d*", ".*"))
    database.env.execute = lambda *_, **__: asyncio.sleep(0, CommandResult(0, "leadsX", ""))
    database.ready = lambda _: asyncio.sleep(0, True)
    with pytest.raises(EnvironmentFailed, match=r"`term` of database.leader matched 'X' on n1"):
        asyncio.run(asyncio.wait_for(database.settle(3600), 10))


def test_a_failed_leader_query_is_reported_before_a_followers_reply(tmp_path):
    database = scripted(tmp_path, lambda node, _: None if node == "n2" else "follows")
    with pytest.raises(EnvironmentFailed, match="leader on n2 failed: exit code 1"):
        asyncio.run(database.leaders())


@pytest.mark.slow
def test_a_node_counts_as_removed_only_if_a_majority_confirms_it(tmp_path):
    """The command `remove` always fails here, so only the members' lists can confirm a removal."""
    lists = {}

    def reply(node, arguments):
        return {"leader": "leads", "member": lists.get(node)}.get(arguments[0])

    for outputs in itertools.product(["n5=a", "nobody", None], repeat=4):
        lists.update(zip(["n1", "n2", "n3", "n4"], outputs, strict=True))
        removal = scripted(tmp_path, reply, nodes=5).remove_member("n5")
        if outputs.count("nobody") >= 3:
            asyncio.run(removal)
        else:
            with pytest.raises(EnvironmentFailed):
                asyncio.run(removal)


def test_repeated_changes_are_sent_once_and_to_the_leader(tmp_path):
    changes = []

    def reply(node, arguments):
        if arguments[0] == "leader":
            return "leads" * (node == "n2")
        if arguments[0] == "member":
            return "n3=abc" * (len(changes) != 1)
        changes.append((node, *arguments))
        return ""

    database = scripted(tmp_path, reply)
    for change in [database.remove_member] * 2 + [database.add_member] * 2:
        asyncio.run(change("n3"))
    assert changes == [("n2", "remove", "abc"), ("n2", "add", "4")]
    assert database.process("n3").argv[1:] == ["4", "n1,n2,n3"]


def harness(folder, command, *arguments):
    argv = [sys.executable, "-m", "harness", command, *map(str, arguments), "--results", folder]
    done = run_warm(argv, cwd=ROOT)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.parametrize(
    ("command", "line", "code", "text"),
    [
        soak("matrix", "", 0, "db-counter-none"),
        ("hunt --runs 1 --nemesis none", "", 0, "1 valid"),
        ("run --nodes 2", MISTAKEN_MEMBER, 253, "member on n2 returned 'PONG', without `{node}`"),
        ("run", 'crash-patterns = ["Ready to accept"]', 1, "Ready to accept connections"),
        ("run", 'init.send = "BOOT"\nstart-timeout = 3', 253, "init on n1 failed: unknown command"),
    ],
)
def test_a_described_redis(nothing_left, redis_server, command, line, code, text):
    file = nothing_left / "db.toml"
    file.write_text(f"binary = {json.dumps(str(redis_server))}{REDIS}{line}")
    found, output = harness(nothing_left, *command.split(), file)
    assert (found, text in output) == (code, True), output


ROLE_DRIVER = """
import json, sys
for request in map(json.loads, sys.stdin):
    if request["f"] == "open":
        node = request["value"]["node"]
    elif request["f"] != "role":
        sys.exit(3)
    value = {"primary": [node] == request["value"]}
    print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)
"""


@pytest.mark.real
def test_a_driver_finds_the_leader_and_its_crash_makes_the_run_unknown(nothing_left, redis_server):
    (nothing_left / "driver.py").write_text(ROLE_DRIVER)
    (nothing_left / "db.toml").write_text(f"""
        driver = "'{sys.executable}' -S {{here}}/driver.py"
        [database]
        workloads = ["counter"]
        start = "'{redis_server}' --bind {{host}} --port {{port}}"
        leader = {{ driver = "role n2", match = '"primary": true' }}""")
    options = "--time-limit", 1, "--concurrency", 1, "--nodes", 2
    code, output = harness(nothing_left, "run", "--database", nothing_left / "db.toml", *options)
    assert (code, "the driver program exited with code 3" in output) == (2, True), output
    history = map(json.loads, (nothing_left / "latest/history.jsonl").read_text().splitlines())
    done = [op for op in history if op["f"] in ("add", "read") and op["type"] != "invoke"]
    assert {(op["type"], op["node"]) for op in done} == {("info", "n2")}
