"""A user whose ACL permits only some keys, channels and commands can test a running server."""

import contextlib
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness import Spec, pipeline
from harness.errors import UsageError
from harness.history.record import PlannedFault
from harness.redis.probes.commands import HARMLESS_ARGUMENTS
from harness.redis.probes.permissions import QUEUED_ARGUMENTS
from harness.registry import names
from harness.results import Run
from tests.conftest import require_server_binary
from tests.support.exploration import soak
from tests.support.external_servers import Servers, addresses, cluster, send_command
from tests.support.fault_plans import plan_file

pytestmark = pytest.mark.real
EXISTING = ("app:r0", "app:harness:absent", "app:harness:recovered:0", "other")
# The reason why a workload cannot run on a single server with existing keys, whatever the ACL.
REFUSED = {"keyspace": "empty database", "blocking": "start", "differential": "start"}
NEED_ROLE = ("replica-reads", "wait")
WORKLOADS = [name for name in names("harness.workloads") if name != "application"]


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    with contextlib.closing(Servers(tmp_path, require_server_binary("redis-7.0"))) as servers:
        servers.start(taken := servers.ports.take())
        for key in EXISTING:
            send_command(taken, "SET", key, key)
        yield taken


def restrict(port: int, rules: str = "") -> None:
    send_command(port, *f"ACL SETUSER app reset on >secret ~app:* &app:* +@all {rules}".split())


def run(folder: Path, port: int, **options: Any) -> pipeline.Results:
    defaults = {"key_prefix": "app:", "time_limit_s": 0.5, "timeout_s": 5}
    spec = Spec(addresses=addresses([port]), username="app", seed=1, **defaults | options)
    return pipeline.run(spec, Run(folder / "run"), password="secret")


def denied_names(port: int) -> list[str]:
    """Return the keys and channels in ACL LOG."""
    return [e["object"] for e in send_command(port, "ACL LOG", 128) if e["reason"] != "command"]


def assert_refused_before_writing(folder: Path, port: int, message: str, **options: Any) -> None:
    with pytest.raises(UsageError) as refusal:
        run(folder, port, **options)
    assert message in str(refusal.value)
    assert send_command(port, "INFO")["rdb_changes_since_last_save"] == len(EXISTING)


def prefix_cases() -> Iterator[object]:
    """CI runs every workload under the stricter rules, and under both if those refuse it."""
    for workload in WORKLOADS:
        yield workload, "app:{a}@#|", "-@dangerous"
        lenient = workload, "app:", ""
        yield lenient if workload in (*NEED_ROLE, "register") else soak(*lenient)


@pytest.mark.parametrize(("workload", "prefix", "rules"), [*prefix_cases()])
def test_workload_stays_within_the_prefix_or_is_refused(
    tmp_path: Path, port: int, workload: str, prefix: str, rules: str
) -> None:
    restrict(port, rules)
    options = {"workload": workload, "key_prefix": prefix}
    if why := "lacks +role" if rules and workload in NEED_ROLE else REFUSED.get(workload):
        assert_refused_before_writing(tmp_path, port, why, **options)
    else:
        results = run(tmp_path, port, **options)
        assert results.valid is not False, results.why
        history = Run(tmp_path / "run").history.read_text()
        assert '"ok"' in history
        assert "no permissions" not in history
    # Only the rule &* permits the probe of PSUBSCRIBE.
    assert denied_names(port) == [f"{prefix}harness:run:absent"] * (workload == "messages")
    data = {key: send_command(port, "GET", key) for key in send_command(port, "KEYS", "*")}
    assert data == {key: key for key in EXISTING}


@pytest.mark.parametrize(
    ("rules", "options", "message"),
    [
        ("", {"key_prefix": None}, "grant ~harness:*, or pass a permitted prefix"),
        ("-@dangerous", {"key_prefix": "ap:"}, "grant ~ap:harness:*"),
        ("resetkeys %R~app:*", {}, "grant ~app:harness:*"),
        ("resetchannels", {"workload": "messages"}, "lacks &app:harness:*"),
        ("-@scripting", {"workload": "lock"}, "lacks +eval"),
        ("-@write", {}, "lacks +set"),
        ("-@all +@read", {}, "lacks +set"),
        ("-xgroup|create", {"workload": "stream"}, "lacks +xgroup|create"),
        ("-@dangerous", {"nemesis": "client-pause", "time_limit_s": 5}, "lacks +client|pause"),
    ],
)
def test_refusal_names_the_missing_permission(
    tmp_path: Path, port: int, rules: str, options: dict[str, Any], message: str
) -> None:
    restrict(port, rules)
    assert_refused_before_writing(tmp_path, port, message, **options)


def test_commands_that_are_denied_inside_scripts_are_no_violation(
    tmp_path: Path, port: int
) -> None:
    restrict(port, "-@hash -@list -@set -@sortedset")
    results = run(tmp_path, port, workload="dialogues", time_limit_s=2)
    assert any(entry["context"] == "lua" for entry in send_command(port, "ACL LOG", 128))
    assert results.valid is not False, results.why


def test_replies_are_checked_against_the_right_version_without_info(tmp_path: Path) -> None:
    with contextlib.closing(Servers(tmp_path, require_server_binary("valkey-9.1"))) as servers:
        servers.start(port := servers.ports.take())
        restrict(port, "-@dangerous")
        results = run(tmp_path, port, workload="commands", time_limit_s=1)
    assert results.valid is not False, results.why
    assert Run(tmp_path / "run").read_record().target.answers_as.startswith("Valkey 9.1")


def test_queued_probes_are_well_formed(port: int) -> None:
    restrict(port, "-@all")
    assert not QUEUED_ARGUMENTS.keys() & HARMLESS_ARGUMENTS.keys()
    for name, arguments in QUEUED_ARGUMENTS.items():
        reply = send_command(port, "ACL", "DRYRUN", "app", *name.split(), *arguments)
        assert "no permissions" in reply


@pytest.mark.parametrize("rules", ["", "-@dangerous"])
def test_loss_of_an_existing_key_under_the_prefix_is_reported(
    tmp_path: Path, port: int, rules: str
) -> None:
    restrict(port, rules)
    code = f"import redis; redis.Redis('127.0.0.1', {port}).delete('app:harness:absent')"
    begin, marker = shlex.join([sys.executable, "-c", code]), shlex.quote(str(tmp_path / "on"))
    erase = f"begin={begin} && touch {marker};heal=rm {marker};probe=test -e {marker}"
    plan = plan_file(tmp_path, PlannedFault(at_s=0, fault="erase", until_s=0.2))
    run(tmp_path, port, plan=plan, fault_commands={"erase": erase}, overtime_s=60, disposable=True)
    deployment = Run(tmp_path / "run").read_record().deployment
    assert deployment.changes == ["the number of existing keys went from 4 to 3"]
    assert denied_names(port) == []


@pytest.mark.parametrize("prefix", ["app:*", "a?", "[a]", "a\\", "a b", "a\n", "ä"])
def test_prefix_must_be_literal(prefix: str) -> None:
    with pytest.raises(UsageError, match="no wildcards"):
        Spec(key_prefix=prefix)


def test_prefix_is_refused_on_servers_that_the_harness_starts(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="--key-prefix applies only"):
        pipeline.run(Spec(key_prefix="app:"), Run(tmp_path / "run"))


def test_cluster_takes_a_prefix_without_a_hash_tag(tmp_path: Path) -> None:
    with cluster(tmp_path, require_server_binary("redis-7.0")) as ports:
        for port in ports:
            restrict(port)
        with pytest.raises(UsageError, match="braces"):
            run(tmp_path / "tagged", ports[0], target="cluster", key_prefix="app:{a}")
        results = run(tmp_path, ports[0], target="cluster", nemesis="client-pause", time_limit_s=2)
        assert results.valid is not False, results.why
        assert not any(map(denied_names, ports))
        assert not any(send_command(port, "DBSIZE") for port in ports[:3])
        for port in ports:
            restrict(port, "-role")
        results = run(tmp_path / "no-role", ports[0], target="cluster", workload="replica-reads")
        assert results.valid is not False, results.why
        assert any("lacks +role" in each for each in results.warnings)


@pytest.mark.parametrize("driver", [None, soak("redis-py")])
def test_client_key_may_be_in_its_own_file(tmp_path: Path, driver: str | None) -> None:
    servers = Servers(tmp_path, require_server_binary("redis-7.0"), tls=True)
    with contextlib.closing(servers):
        servers.start(port := servers.ports.take())
        restrict(port)
        cert, key = str(tmp_path / "cert.pem"), str(tmp_path / "key.pem")
        tls = {"tls": True, "tls_ca": cert, "tls_cert": cert, "concurrency": 2, "driver": driver}
        with pytest.raises(UsageError, match=r"and --tls-key .*: expected a PEM"):
            run(tmp_path, servers.public(port), tls_key=cert, **tls)
        results = run(tmp_path, servers.public(port), tls_key=key, time_limit_s=2, **tls)
        assert results.valid is not False, results.why
        assert send_command(port, "INFO")["rdb_changes_since_last_save"] > 0
        assert denied_names(port) == send_command(port, "KEYS", "*") == []
