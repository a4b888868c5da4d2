"""Whether a user's files would work without the things that the harness supplies or repairs."""

from hashlib import sha256
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.history.record import Plan, PlannedFault
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.history.schema.reasons import Reason
from targets.replicated.sentinel import Sentinel
from targets.replicated.vanilla import Redis
from tests.conftest import require_server_binary
from tests.support.runs.real import run_and_check

OPEN = "protected-mode no"
MONITOR = "sentinel monitor main 127.0.0.1 1 2"
LOGIN = "requirepass s3cret\nmasterauth s3cret"
AUTH = "sentinel auth-pass main s3cret"
REMARK, REPAIR, NO_FAILOVER, _ = Effect


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def files(servers: str, sentinels: str | None = None) -> dict[str, str | None]:
    """Write the files. The first line of each is neutral."""
    Path("r.conf").write_text(f"{OPEN}\n{servers}")
    Path("s.conf").write_text(f"{MONITOR}\n{sentinels}")
    return {"config": "r.conf", "sentinel_config": None if sentinels is None else "s.conf"}


def review(servers: str, sentinels: str | None = None, nodes: int = 3) -> list[ConfigFinding]:
    target = Sentinel if nodes > 1 else Redis
    findings = target.review_config(TargetOptions(**files(servers, sentinels)), nodes).findings
    assert "s3cret" not in str(findings).lower()
    return findings


def summary(findings: list[ConfigFinding]) -> list[tuple[Kind, str, Effect]]:
    return [(each.kind, each.origin, each.effect) for each in findings]


@pytest.mark.parametrize(
    ("renaming", "sentinels", "effect"),
    [
        ('SLAVEOF ""', None, NO_FAILOVER),
        ('config ""', "", NO_FAILOVER),
        ('SLAVEOF ""', "sentinel rename-command main SLAVEOF replicaof", None),
        ("CONFIG s3cret", None, REPAIR),
        ("CONFIG s3cret", "", NO_FAILOVER),
        ("CONFIG s3cret", "sentinel rename-command main config S3CRET", None),
        ("CONFIG s3cret", "sentinel rename-command main config other", NO_FAILOVER),
        ("CONFIG s3cret", "sentinel rename-command main config ${NAME}", None),
        ("EXEC s3cret", "", NO_FAILOVER),
        ("MULTI s3cret", "", None),
        ('CONFIG s3cret\nrename-command MULTI ""', "", None),
        ("SUBSCRIBE s3cret", "sentinel rename-command main SUBSCRIBE s3cret", NO_FAILOVER),
        ('PUBLISH ""', None, REMARK),
        ("PSYNC s3cret", None, REPAIR),
        ('DEBUG ""', "", None),
        ("FLUSHALL s3cret", "", None),
    ],
)
def test_renamed_commands(renaming: str, sentinels: str | None, effect: Effect | None) -> None:
    expected = [] if effect is None else [(Kind.RENAMED_COMMAND, "r.conf:2", effect)]
    assert summary(review(f"rename-command {renaming}", sentinels)) == expected


@pytest.mark.parametrize(
    ("servers", "sentinels", "expected"),
    [
        (LOGIN, AUTH, {}),
        (LOGIN, "", {Kind.SENTINEL_LOGIN: NO_FAILOVER}),
        (LOGIN, "sentinel auth-pass main other", {Kind.SENTINEL_LOGIN: NO_FAILOVER}),
        (LOGIN, "sentinel auth-pass main $PASSWORD", {}),
        (LOGIN, "sentinel auth-pass another s3cret", {Kind.SENTINEL_LOGIN: NO_FAILOVER}),
        (LOGIN, None, {Kind.SENTINEL_LOGIN: REMARK}),
        ("requirepass s3cret", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        ("requirepass s3cret\nprimaryauth other", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        ("requirepass s3cret", None, {Kind.REPLICATION_LOGIN: REMARK, Kind.SENTINEL_LOGIN: REMARK}),
        ('requirepass s3cret\nrequirepass ""', "", {}),
        ("masterauth s3cret", None, {Kind.REPLICATION_LOGIN: REMARK}),
        ("masterauth s3cret", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        ("requirepass s3cret\nmasterauth a$b", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        (f"{LOGIN}\nmasteruser absent", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        ("user default on >s3cret\nmasterauth x", AUTH, {Kind.REPLICATION_LOGIN: NO_FAILOVER}),
        (f"user default on #{sha256(b's3cret').hexdigest()}\nmasterauth s3cret", AUTH, {}),
        ("user default on >s3cret +@all\nmasterauth s3cret", AUTH, {}),
        (
            "user default off\nuser copy on >s3cret\nmasterauth s3cret\nmasteruser copy",
            AUTH,
            {Kind.SENTINEL_LOGIN: NO_FAILOVER},
        ),
        ("user default on nopass +@all -@admin", "", {Kind.RESTRICTED_USER: REMARK}),
    ],
)
def test_logins(servers: str, sentinels: str | None, expected: dict[Kind, Effect]) -> None:
    assert {each.kind: each.effect for each in review(servers, sentinels)} == expected


@pytest.mark.parametrize(
    ("servers", "sentinels", "expected"),
    [
        ("bind 127.0.0.1 -::1", None, [(Kind.BOUND_ADDRESS, "r.conf:2")]),
        ("bind 127.0.0.1 *", None, []),
        ("port 0", None, [(Kind.BOUND_ADDRESS, "r.conf:2")]),
        ("port 0\ntls-port 6379\ntls-replication yes", None, []),
        ("", "bind localhost", [(Kind.BOUND_ADDRESS, "s.conf:2")]),
        ("protected-mode YES", None, [(Kind.PROTECTED_MODE, "r.conf:2")]),
        ("", "protected-mode yes", [(Kind.PROTECTED_MODE, "s.conf:2")]),
        (f"protected-mode yes\n{LOGIN}", AUTH, []),
        ("slave-priority 0", None, [(Kind.NEVER_PROMOTED, "r.conf:2")]),
        ("slave-priority 0\nreplica-priority 1", None, []),
        ("aclfile /absent/users.acl", None, [(Kind.MISSING_FILE, "r.conf:2")]),
        ("loadmodule /absent/json.so", None, [(Kind.MISSING_FILE, "r.conf:2")]),
    ],
)
def test_remarks(servers: str, sentinels: str | None, expected: list[tuple]) -> None:
    assert summary(review(servers, sentinels)) == [(*each, REMARK) for each in expected]


def test_a_single_server_needs_no_repair_for_its_peers() -> None:
    text = 'rename-command SLAVEOF ""\nrequirepass s3cret\nbind 127.0.0.1\nreplica-priority 0'
    assert len(review(text)) == 5
    assert review(text, nodes=1) == []


def test_lifting_the_need_for_replicas_is_a_repair() -> None:
    options = TargetOptions(
        **files("min-slaves-to-write 1"), options={"min-replicas-to-write": "0"}
    )
    found = Redis.review_config(options, 1).findings
    assert summary(found) == [(Kind.NEEDS_REPLICAS, "r.conf:2", REPAIR)]


def test_a_missing_include_may_change_even_a_single_server() -> None:
    found = review("include /absent/local.conf", nodes=1)
    assert summary(found) == [(Kind.MISSING_FILE, "r.conf:2", REPAIR)]


@pytest.mark.parametrize(
    ("limit", "policy", "kind"),
    [
        ("256mb", "allkeys-lru", Kind.EVICTS_ANY_KEY),
        ("1", "VOLATILE-TTL", Kind.EVICTS_EXPIRING_KEYS),
        ("256mb", "noeviction", None),
        ("0gb", "allkeys-lfu", None),
    ],
)
def test_eviction_needs_a_limit_and_a_policy(limit: str, policy: str, kind: Kind | None) -> None:
    found = review(f"maxmemory {limit}\nmaxmemory-policy {policy}", nodes=1)
    assert summary(found) == ([] if kind is None else [(kind, "r.conf:3", REMARK)])


@pytest.mark.simulated_servers
@pytest.mark.parametrize(("command", "valid"), [("SLAVEOF", "unknown"), ("DEBUG", True)])
def test_a_failover_that_needed_a_repair_is_unknown(tmp_path: Path, command: str, valid) -> None:
    kill = PlannedFault(at_s=1, fault="kill", arguments={"victim": "primary"}, until_s=7)
    results, _ = run_and_check(
        tmp_path,
        target="sentinel",
        environment="simulated",
        plan=Plan(faults=(kill,)),
        time_limit_s=8,
        rate=20,
        **files(f'repl-diskless-sync-delay 0\nrename-command {command} ""'),
    )
    check = results.claims["fails-over"]
    assert results.tested.failovers
    assert check.valid == valid
    assert (Reason.REPAIRED_CONFIGURATION in check.reasons) == (valid is not True)
    assert sum("r.conf:3" in each for each in results.warnings) == (valid is not True)


@pytest.mark.simulated_servers
def test_eviction_is_reported_from_the_observed_settings(tmp_path: Path) -> None:
    options = {"maxmemory": "1gb", "maxmemory-policy": "volatile-lru"}
    results, _ = run_and_check(
        tmp_path, environment="simulated", nodes=1, time_limit_s=2, rate=50, options=options
    )
    assert sum("volatile-lru evicts keys with a TTL" in each for each in results.warnings) == 1


@pytest.mark.real
def test_only_settings_that_do_not_affect_safety_are_omitted(monkeypatch) -> None:
    """Debian's Redis 7.0 knows neither of the first two settings, nor the last."""
    monkeypatch.setenv("HARNESS_REDIS_SERVER", str(require_server_binary("redis-7.0")))
    text = 'locale-collate ""\nset-max-listpack-value 64\nlatency-tracking yes\nfuture-fsync no'
    found = Redis.review_config(TargetOptions(**files(text)), 1)
    omitted = [(Kind.UNSUPPORTED_SETTING, f"r.conf:{line}", REMARK) for line in (2, 3)]
    assert summary(found.findings) == omitted
    assert [each.name for each in found.servers.kept] == ["latency-tracking", "future-fsync"]
    (problem,) = found.problems
    assert problem.startswith("r.conf:5: the server refuses future-fsync (Bad directive")
