"""Reading the table [database], and expanding its placeholders."""

import json
import re

import msgspec
import pytest

from harness import Spec, UsageError
from harness.campaigns.hunt.generator import SpecGenerator
from harness.campaigns.hunt.space import SearchSpace
from harness.campaigns.matrix import Matrix
from harness.history.server_logs.crash_reports import find_crashes
from harness.inputs.description_file import _READERS
from harness.running.building.assembly import assemble
from tests.conftest import ROOT
from tests.support.environments.custom_targets import database_of, describe
from tests.support.exploration import amount, random_for


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('strat = "db"', "did you mean 'start'"),
        ('nemesis = "kill"', "belong above the first table"),
        ('start = "db {prot}"', "unknown placeholder {prot} (did you mean 'port'"),
        ('start = "db {raft_port}"', "unknown placeholder {raft_port}"),
        ('start = "db | tee log"', "do not run in a shell"),
        ('start = "db \'x"', "No closing quotation"),
        ("start = []", "the command is empty"),
        ('peer = "{peers}"', "unknown placeholder {peers}"),
        ('ports = ["client"]', "predefined"),
        ('processes.n1 = "db"', "predefined"),
        ('files."../x" = ""', "a name has up to 64"),
        ('files.db.conf = ""', "put a name with a dot in quotes"),
        ('leader = "status"', "expected a pattern"),
        ('leader = { get = "/", match = "(" }', "invalid regular expression"),
        ('ready = { get = "/", run = "x" }', "exactly one of"),
        ('ready = { get = "http://other/" }', "a path on the node"),
        ('ready = { get = "/", port = "http" }', "not listed in ports"),
        ('remove = "remove {id}"', "also set the key member"),
        ('clients = "leader"', "also set the key leader"),
        ('not-executed = ["busy|"]', "matches even an empty text"),
        ("choices.cache = []", "the default value and its alternatives"),
        ('start-timeout = "soon"', "soon"),
    ],
)
def test_a_mistake_is_reported_with_its_line(tmp_path, line, message):
    with pytest.raises(UsageError, match=rf"db\.toml:2: database\..*{re.escape(message)}"):
        describe(tmp_path, line)


@pytest.mark.parametrize("promise", ["replica-convergence", "replica-prefixes"])
def test_a_file_can_make_promises_about_replica_reads(tmp_path, promise):
    database = database_of(tmp_path, f'start = "true"\npromises = ["{promise}"]')
    assert promise in database.features.promises


def test_any_value_is_either_refused_or_stored_unchanged(tmp_path):
    rng, accepted = random_for("descriptions"), 0
    values = [
        '"x"',
        '""',
        "1",
        "nan",
        "true",
        "[]",
        '["a", 1]',
        "[[1]]",
        "{}",
        '{ run = "x" }',
        '[{ get = "/", match = "a" }, 1]',
        '"\\u0000"',
        "2020-01-01",
        '"{"',
    ]
    for _ in range(amount(500)):
        lines = [f"{key} = {rng.choice(values)}" for key in rng.sample(list(_READERS), 2)]
        try:
            spec = Spec(database=describe(tmp_path, "\n".join(lines)))
        except UsageError:
            continue
        accepted += 1
        assert msgspec.json.decode(msgspec.json.encode(spec), type=Spec) == spec
    assert accepted > 10


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("{node} {id} {listen} {host} {port}", "n2 2 n2:1 n2 1"),
        ("{address} {address_host} {address_port}", "to-n2:3 to-n2 3"),
        ("{raft_listen} {raft_address} {n3.raft_address_port}", "n2:2 to-n2:4 4"),
        ("{peers} {others}", "1@to-n1:4,2@to-n2:4,3@to-n3:4 1@to-n1:4,3@to-n3:4"),
        ("{leader.node} {local.node} {store.address}", "n1 n2 to-store:3"),
        ('{"id":{id}} {{id}} a{1,2}', '{"id":2} {id} a{1,2}'),
    ],
)
def test_placeholders(tmp_path, template, expected):
    text = f"""start = ["true", {json.dumps(template)}]
        files."db.conf" = {json.dumps(template)}
        ports = ["raft"]
        peer = "{{id}}@{{raft_address}}"
        processes.store = "true" """
    process = database_of(tmp_path, text).process("n2")
    assert (process.argv[1:], process.files) == ([expected], {"db.conf": expected.encode()})


@pytest.mark.slow
def test_a_hunt_varies_the_choices_that_the_user_has_not_set(tmp_path):
    text = """start = "true {option.a} {option.b}"
        protocol = "redis"
        consistency = "linearizable"
        workloads = ["set"]
        leader = { send = "INFO", match = "leader" }
        choices = { a = [1, 2, 3], b = ["x", "y", "z"] }"""
    assert database_of(tmp_path, text, b="z").process("n1").argv[1:] == ["1", "z"]
    fixed = {"database": describe(tmp_path, text), "environment": "local", "options": {"b": "z"}}
    generator = SpecGenerator("custom-redis", 1, fixed)
    specs = [generator.next() for _ in range(40)]
    assert {(s.options.get("a"), s.options["b"]) for s in specs} == {
        (a, "z") for a in (None, "2", "3")
    }
    assert (specs[0].nemesis, specs[0].options["a"]) == ("none", "2")
    victims = {each.get("victim") for spec in specs for each in spec.fault_parameters.values()}
    assert victims - {None} == {"primary", "majority", "all"}
    assert any(spec.nemesis == "partition" and spec.clients == "any" for spec in specs)
    assert all(spec.node_count != 2 and "membership" not in spec.nemesis for spec in specs)
    assert {"power-all" in spec.nemesis for spec in specs if spec.node_count == 1} == {True}


@pytest.mark.parametrize(
    ("text", "counts"),
    [
        ('start = "true {peers}"', {1, 3, 4, 5}),
        ('start = "true {n1.address}"\njoin.send = "JOIN {others}"', {1, 3, 4, 5}),
        ('start = "true {others}"', {3, 4, 5}),
        ('start = "true"\nfiles.conf = "routes: {others}"', {3, 4, 5}),
        ('start = "true"\ninit.send = "MEET {others}"', {3, 4, 5}),
        ('start = "true {n1.address},{n2.address},{n3.address}"', {3}),
    ],
)
def test_a_hunt_chooses_only_node_counts_that_the_file_can_run(tmp_path, text, counts):
    description = describe(tmp_path, f'protocol = "redis"\nconsistency = "linearizable"\n{text}')
    space = SearchSpace("custom-redis", {"database": description, "environment": "local"}, ())
    chosen = [*space.settings.get("nodes", ()), *(each.nodes for each in space.scenarios)]
    assert {Spec(nodes=nodes).node_count for nodes in chosen} == counts


def test_a_value_stays_one_unchanged_argument(tmp_path):
    rng = random_for("values")
    parts = [" ", "'", '"', "\\", "$(x)", "`x`", ";", "\n", "{port}", "{{id}}", "*", "é", "\\1"]
    for _ in range(amount(100)):
        value = "".join(rng.choices(parts, k=rng.randrange(6)))
        database = database_of(tmp_path, 'start = "true {option.x} --x={option.x}"', x=value)
        assert database.process("n1").argv[1:] == [value, f"--x={value}"]


@pytest.mark.parametrize(
    ("text", "fields", "message"),
    [
        ('start = "true"', {}, "names no client"),
        ('protocol = "redis"', {}, "set database.start"),
        ('protocol = "redis"\nstart = "true {n4.port}"', {}, "no node n4"),
        ('protocol = "redis"\nstart = "true {option.x}"', {}, "pass --option x=VALUE"),
        ('protocol = "redis"\nstart = "true"', {"options": {"x": "1"}}, "would have no effect"),
        ('protocol = "redis"\nstart = "no-such-server"', {}, "cannot find no-such-server"),
        ('protocol = "redis"\nstart = "true"', {"nemesis": "membership"}, "database.remove"),
        ('protocol = "redis"\nstart = "true"', {"environment": "simulated"}, "real servers"),
        ('protocol = "redis"\nstart = "true"', {"target": "valkey"}, "remove --target"),
        ('workloads = ["set"]', {"client_program": "true"}, "does not list the workload register"),
    ],
)
def test_a_run_that_cannot_work_is_refused(tmp_path, text, fields, message):
    with pytest.raises(UsageError, match=message):
        assemble(Spec(database=describe(tmp_path, text), **fields), tmp_path)


def test_a_matrix_names_its_runs_after_the_description(tmp_path):
    file = describe(tmp_path, 'workloads = ["set"]').file
    for options in [("--database", file), (f"--database={file}",)]:
        assert [cell.name for cell in Matrix(options=options).cells()] == ["db-set-none"]


def test_a_crash_pattern_proves_a_crash():
    log = ["started", "term 7 has two leaders"]
    assert find_crashes("n1", log) == []
    (crash,) = find_crashes("n1", log, patterns=[r"term \d+ has two"])
    assert (crash.cause, crash.fatal) == ("term N has two leaders", False)


def test_the_reference_lists_every_key():
    page = (ROOT / "docs/reference/database-reference.md").read_text()
    assert [key for key in _READERS if f"`{key}`" not in page] == []
