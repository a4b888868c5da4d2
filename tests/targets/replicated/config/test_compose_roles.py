"""Each role of a Compose file is reviewed with its own settings, and so is each replaced line."""

import json
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.history.config_findings import Effect
from targets.replicated.sentinel import Sentinel

MONITOR = "sentinel resolve-hostnames yes\nsentinel monitor m main 6379 2\n"
LOGIN = "--requirepass s3cret --masterauth s3cret"
AUTH = MONITOR + "sentinel auth-pass m s3cret"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def review(primary="", replicas=("", ""), sentinels=3, conf=MONITOR, nodes=3, main=None, **keys):
    """Return the findings of a deployment. `keys` are those of its Sentinels' service."""
    Path("sentinel.conf").write_text(conf)
    services = {"main": {"image": "redis:7", "command": f"redis-server {primary}", **(main or {})}}
    for number, flags in enumerate(replicas):
        command = f"redis-server --replicaof main 6379 {flags}"
        services[f"r{number}"] = {"image": "redis:7", "command": command}
    services["watcher"] = {
        "image": "redis:7",
        "command": "redis-sentinel /s.conf",
        "volumes": ["./sentinel.conf:/s.conf"],
        "deploy": {"replicas": sentinels},
        **keys,
    }
    Path("compose.yml").write_text(json.dumps({"services": services}, indent=1))
    options = TargetOptions(config="compose.yml")
    servers, monitors = Sentinel.read_config(options), Sentinel.read_sentinel_config(options)
    findings = Sentinel._findings(servers, monitors if nodes > 1 else None, nodes, [])
    assert "s3cret" not in str(findings)
    return findings


def effects(findings):
    return {each.effect for each in findings} - {Effect.REMARK}


WORKING = {
    "plain": {},
    "as many Sentinels as the quorum": {"sentinels": 2},
    "with logins": {"primary": LOGIN, "replicas": [LOGIN], "conf": AUTH},
    "an address": {"conf": "sentinel monitor m 10.0.0.2 6379 2"},
    "an old Sentinel": {"conf": "sentinel monitor m main 6379 2", "image": "redis:6.0"},
    "the host's network": {"primary": "--bind 127.0.0.1", "main": {"network_mode": "host"}},
    "a mounted directory": {"primary": "--dir /db/a", "main": {"volumes": ["data:/db/a"]}},
    "a copied file": {
        "command": "sh -c 'cd /data && cp /s.conf /tmp/s.conf && redis-sentinel /tmp/s.conf'",
        "volumes": ["./sentinel.conf:/s.conf:ro"],
    },
    "a single server": {"nodes": 1, "sentinels": 1, "replicas": ["--appendonly yes"]},
}


@pytest.mark.parametrize("name", WORKING)
def test_a_working_deployment_has_only_remarks(name):
    assert effects(review(**WORKING[name])) == set()


SCRIPT = "sh -c 'echo sentinel monitor m main 6379 2 >/t.conf; redis-sentinel /t.conf'"
BROKEN = {
    "the quorum is 2": ({"sentinels": 1}, Effect.NO_FAILOVER),
    "no replica, so": ({"replicas": []}, Effect.NO_FAILOVER),
    "is never promoted": ({"replicas": ["--replica-priority 0"]}, Effect.NO_FAILOVER),
    "r1 is never promoted": ({"replicas": ["", "--replica-priority 0"]}, Effect.REPAIR),
    "r0 has no `masterauth`": (
        {"primary": LOGIN, "replicas": [""], "conf": AUTH},
        Effect.NO_FAILOVER,
    ),
    "cannot rejoin": (
        {"primary": "--requirepass s3cret", "replicas": [LOGIN], "conf": AUTH},
        Effect.REPAIR,
    ),
    "auth-pass": ({"primary": LOGIN, "replicas": [LOGIN]}, Effect.NO_FAILOVER),
    "disables SLAVEOF": ({"replicas": ["--rename-command SLAVEOF ''"]}, Effect.NO_FAILOVER),
    "resolve-hostnames": ({"conf": "sentinel monitor m main 6379 2"}, Effect.NO_FAILOVER),
    "must be writable": ({"volumes": ["./sentinel.conf:/s.conf:ro"]}, Effect.NO_FAILOVER),
    "notification-script": (
        {"conf": MONITOR + "sentinel notification-script m /n"},
        Effect.NO_FAILOVER,
    ),
    "does not listen": ({"primary": "--port 7000"}, Effect.NO_FAILOVER),
    "only to loopback": ({"primary": "--bind 127.0.0.1"}, Effect.NO_FAILOVER),
    "tls-replication": ({"primary": "--port 0 --tls-port 6379"}, Effect.NO_FAILOVER),
    "protected mode": ({"primary": "--protected-mode yes"}, Effect.NO_FAILOVER),
    "differs in appendonly": ({"primary": "--appendonly yes"}, Effect.UNDECIDED),
    "r0 differs in appendonly": ({"replicas": ["--appendonly yes"]}, Effect.REPAIR),
    "only its own container": ({"conf": "sentinel monitor m 127.0.0.1 6379 2"}, Effect.NO_FAILOVER),
    "monitors nothing": ({"conf": "port 26379"}, Effect.NO_FAILOVER),
    "share this `myid`": ({"conf": f"{MONITOR}sentinel myid {'a' * 40}"}, Effect.NO_FAILOVER),
    "shares no network": ({"networks": ["other"]}, Effect.NO_FAILOVER),
    "expected a directive": ({"conf": "sentinel"}, Effect.UNDECIDED),
    "directory is a tmpfs": ({"main": {"working_dir": "/dev/shm"}}, Effect.UNDECIDED),
    "writable data directory": (
        {"primary": "--appendonly yes", "main": {"volumes": ["d:/data:ro"]}},
        Effect.UNDECIDED,
    ),
    "statement `set": (
        {"main": {"command": "sh -c 'set -- --appendonly no; exec redis-server'"}},
        Effect.UNDECIDED,
    ),
    "script computes": (
        {"main": {"command": "sh -c 'redis-server --bind 0.0.0.0 $$(cat /flags)'"}},
        Effect.REPAIR,
    ),
    "cannot read the service r0": ({"replicas": ["--hz $$HZ"]}, Effect.REPAIR),
    "cannot read the service watcher": ({"command": SCRIPT}, Effect.UNDECIDED),
    "daemonize": ({"primary": "--daemonize yes"}, Effect.UNDECIDED),
    "no path": ({"primary": "--dbfilename /data/a.rdb"}, Effect.UNDECIDED),
    "tls-cert-file": ({"primary": "--tls-port 6380"}, Effect.UNDECIDED),
    "directory of `logfile`": ({"primary": "--logfile /var/log/redis/a.log"}, Effect.REPAIR),
    "tmpfs": ({"main": {"tmpfs": "/data"}}, Effect.UNDECIDED),
    "is a tmpfs": ({"primary": "--save ''", "main": {"tmpfs": "/data"}}, Effect.REPAIR),
}


@pytest.mark.parametrize("phrase", BROKEN)
def test_a_defect_of_any_role_is_a_finding(phrase):
    options, effect = BROKEN[phrase]
    assert effects(each for each in review(**options) if phrase in each.text) == {effect}


def test_a_replica_is_not_blamed_for_what_the_primary_lacks():
    findings = review("--requirepass s3cret", ["--masterauth s3cret"], conf=AUTH)
    assert effects(findings) == set()


def test_the_run_uses_the_files_sentinels_and_names_its_own_topology():
    findings = review(replicas=[""], sentinels=5, conf=MONITOR + "sentinel failover-timeout m 9")
    text = "the run has 2 replicas and 3 Sentinels, but the file has 1 replica and 5 Sentinels"
    assert text in [each.text for each in findings]
    sentinels = Sentinel.read_sentinel_config(TargetOptions(config="compose.yml"))
    assert sentinels.options["failover-timeout"] == 9


def test_roles_follow_from_commands_and_not_from_names():
    Path("s.conf").write_text(
        "sentinel resolve-hostnames yes\nsentinel monitor c cache 6379 1\n"
        "sentinel monitor m redis-server 6379 4\n"
    )
    services = {
        "app": {"image": "node", "command": "node app.js --redis-host redis-server"},
        "redis-server": {"image": "redis:7", "container_name": "db"},
        "cache": {"image": "redis:7"},
        "init": {"image": "redis:7", "command": "redis-cli -h db config set appendonly no"},
        "sentinel-dashboard": {"build": "."},
        "s": {
            "image": "redis:7",
            "command": "redis-sentinel /s.conf",
            "volumes": ["./s.conf:/s.conf"],
        },
    }
    Path("compose.yml").write_text(json.dumps({"services": services}, indent=1))
    options = TargetOptions(config="compose.yml")
    servers, monitors = Sentinel.read_config(options), Sentinel.read_sentinel_config(options)
    text = str(Sentinel._findings(servers, monitors, 3, []))
    assert "tests the service redis-server, but not cache" in text
    assert "the quorum is 4, but compose.yml has only 1 Sentinel" in text
    assert "the commands that the service init sends" in text
