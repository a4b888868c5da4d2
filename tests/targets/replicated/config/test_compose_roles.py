"""Each role of a Compose file is reviewed with its own settings, and so is each replaced line."""

import json
from pathlib import Path

import pytest

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.history.schema.config_findings import Effect, Kind
from targets.replicated.cluster.target import Cluster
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


def findings_of(services, target=Sentinel, nodes=3, **top):
    """Return the findings of some services. A text stands for a command of the official image."""
    services = {
        name: server(each) if isinstance(each, str) else each for name, each in services.items()
    }
    Path("compose.yml").write_text(json.dumps({"services": services, **top}, indent=1))
    options = TargetOptions(config="compose.yml")
    monitors = Sentinel.read_sentinel_config(options) if target is Sentinel and nodes > 1 else None
    return target._findings(target.read_config(options), monitors, nodes, [])


def server(command, *volumes, **keys):
    return {"image": "redis:7", "command": command, "volumes": volumes, **keys}


def script(text, *volumes, **keys):
    return server(["sh", "-c", text.replace("$", "$$")], *volumes, **keys)


NODE = "--cluster-enabled yes"
NO_FAILOVER = "--cluster-replica-no-failover yes"
CREATE = "redis-cli --cluster create n0:6379 n1:6379 n2:6379"


@pytest.mark.parametrize(
    ("nodes", "others", "can_fail_over"),
    [
        (3, {}, False),
        (5, {"cache": "--hz 5"}, False),
        (6, {}, True),
        (3, {"more": server(NODE, scale=3)}, True),
        (3, {"more": server(NODE, scale=3, profiles=["ha"])}, False),
        (2, {"last": script(f"sleep 1; redis-server {NODE}")}, False),
        (6, {"join": f"{CREATE} --cluster-replicas 0"}, False),
        (6, {"join": script(f"sleep 5; echo yes | {CREATE}")}, False),
        (6, {"join": f"{CREATE} --cluster-replicas 1"}, True),
        (6, {"join": script(f"{CREATE} --cluster-replicas $N")}, True),
        (6, {"join": script(f"{CREATE} --cluster-replicas $N", environment={"N": 0})}, False),
        (6, {"join": script(f"{CREATE} --cluster-replicas $N", environment={"N": 1})}, True),
        (6, {"join": script(f"N=1; {CREATE} --cluster-replicas $N", environment={"N": 0})}, True),
        (8, {"join": f"{CREATE} --cluster-replicas 2"}, False),
        (9, {"join": f"{CREATE} --cluster-replicas 2"}, True),
        (6, {"join": f"echo yes | {CREATE} --cluster-replicas 1"}, False),
        (6, {"join": script(f"echo yes | {CREATE} --cluster-replicas 1")}, True),
        (5, {"tool": script("sleep 3; ./create.sh")}, False),
        (6, {"tool": script("sleep 3; ./create.sh")}, True),
        (5, {"last": script(f"sleep 1; redis-server {NODE}")}, True),
        (6, {"join": script(f"{CREATE}; redis-cli --cluster add-node a b --cluster-slave")}, True),
    ],
)
def test_a_cluster_needs_a_replica_for_each_shard(nodes, others, can_fail_over):
    findings = findings_of({f"n{n}": NODE for n in range(nodes)} | others, Cluster, 6)
    assert effects(findings) == (set() if can_fail_over else {Effect.NO_FAILOVER})


@pytest.mark.parametrize(
    ("nodes", "flags", "expected"),
    [
        (5, "--appendonly yes --port 7000", set()),
        (5, "--appendonly no", {Effect.UNDECIDED}),
        (
            5,
            "--appendonly yes --cluster-replica-no-failover yes",
            {Effect.REPAIR, Effect.NO_FAILOVER},
        ),
        (6, f"--appendonly yes {NO_FAILOVER}", {Effect.REPAIR}),
    ],
)
def test_the_other_nodes_of_a_cluster_are_compared(nodes, flags, expected):
    services = {f"n{n}": f"{NODE} --appendonly yes" for n in range(nodes)}
    assert effects(findings_of(services | {"last": f"{NODE} {flags}"}, Cluster, 6)) == expected


@pytest.mark.parametrize("host", ["main", "copy"])
@pytest.mark.parametrize("verb", ["set", "get"])
def test_a_change_from_a_mounted_file_to_any_server_is_a_finding(host, verb):
    Path("c.txt").write_text(f"config {verb} appendonly no")
    sender = server(f"sh -c 'redis-cli -h {host} </c.txt'", "./c.txt:/c.txt")
    services = {"main": AOF, "copy": COPY, "init": sender}
    expected = {Effect.UNDECIDED} if verb == "set" else set()
    assert effects(findings_of(services, Sentinel, 3)) == expected


WORKERS = {"constraints": ["node.role==worker"]}


@pytest.mark.parametrize(
    ("first", "second", "effect"),
    [
        ({}, {}, Effect.UNDECIDED),
        ({"constraints": ["node.id==a"]}, {"constraints": ["node.id==a"]}, Effect.UNDECIDED),
        ({}, {"constraints": ["node.id==a"]}, Effect.REPAIR),
        (WORKERS, WORKERS, Effect.REPAIR),
        ({"max_replicas_per_node": 1}, {"max_replicas_per_node": 1}, Effect.REPAIR),
    ],
)
def test_placed_services_may_have_separate_hosts(first, second, effect):
    services = {
        "main": server(AOF, "/d:/data", deploy={"placement": first}),
        "copy": server(COPY, "/d:/data", deploy={"placement": second}),
    }
    assert effects(findings_of(services, Sentinel, 3)) == {effect}


AOF = "--appendonly yes"
COPY = f"{AOF} --replicaof main 6379"


def part(name):
    return {"type": "volume", "source": "d", "target": "/data", "volume": {"subpath": name}}


@pytest.mark.parametrize(
    ("main", "other", "effect"),
    [
        (server(AOF, "d:/data"), server(COPY, "d:/data"), Effect.UNDECIDED),
        (server(AOF, "d:/data"), server(COPY, "e:/data"), None),
        (server(AOF, "d:/data"), server(COPY, "alias:/data"), Effect.UNDECIDED),
        (server(AOF, "d:/data"), server("--hz 5", "d:/data"), Effect.UNDECIDED),
        (server(AOF, "d:/data"), server("--hz 5", "d:/data:ro"), None),
        (server(AOF, "d:/data"), script("tar cf /b.tar /data", "d:/data"), None),
        (server(AOF, "./d:/data"), server(COPY, "./x/../d/:/data"), Effect.UNDECIDED),
        (server(AOF, "./d:/data"), server(COPY, "bound:/data"), Effect.UNDECIDED),
        (server(AOF, "./d:/data"), server(COPY, "./d/b:/data"), None),
        (server(AOF, "./d/a:/data"), server(f"{COPY} --dir /m/a", "./d:/m"), Effect.UNDECIDED),
        (server(AOF, "./d/a:/data"), server(f"{COPY} --dir /m/b", "./d:/m"), None),
        (server(AOF, "d:/conf"), server(COPY, "d:/conf"), None),
        (server(AOF, "/data"), server(COPY, "/data"), None),
        (server(AOF, part("a")), server(COPY, part("a")), Effect.UNDECIDED),
        (server(AOF, part("a")), server(COPY, part("b")), None),
        (server(AOF), server(COPY, volumes_from=["main"]), Effect.UNDECIDED),
        (server(AOF), server(COPY, "e:/data", volumes_from=["main"]), None),
        (server(AOF, "d:/data"), server(f"{COPY} --dbfilename b", "d:/data"), Effect.UNDECIDED),
        (
            server(AOF, "d:/data"),
            server(f"{COPY} --dbfilename b --appenddirname c", "d:/data"),
            None,
        ),
        (server(AOF), server(COPY, "d:/data", scale=2), Effect.UNDECIDED),
        (server(AOF), server(COPY, "/data", scale=2), None),
        (
            server(AOF),
            script(f"redis-server {COPY} --dir $HOSTNAME", "d:/data", scale=2),
            Effect.REPAIR,
        ),
    ],
)
def test_servers_must_not_share_their_data_files(main, other, effect):
    volumes = {"alias": {"name": "d"}, "bound": {"driver_opts": {"o": "bind", "device": "./d"}}}
    findings = findings_of({"main": main, "other": other}, volumes=volumes)
    found = [each.effect for each in findings if each.kind == Kind.SHARED_DIRECTORY]
    assert found == ([effect] if effect else [])


@pytest.mark.parametrize(
    "wait",
    [
        "until redis-cli -h main ping; do sleep 1; done",
        'while [ "$(redis-cli -h main $LOGIN ping)" != PONG ]; do sleep 1; done',
        "for i in 1 2 3; do redis-cli -h main info 2>&1 | grep -q up && break; done",
        "until nc -z main 6379; do sleep 1; done",
        "until timeout 1 redis-cli -h main ping; do sleep 1; done",
    ],
)
def test_waiting_for_the_primary_changes_nothing(wait):
    Path("s.conf").write_text(MONITOR)
    services = {
        "gate": script(wait),
        "main": AOF,
        "copy": script(f"{wait}; exec redis-server {COPY}"),
        "watch": script(f"{wait}; exec redis-sentinel /s.conf", "./s.conf:/s.conf", scale=3),
    }
    assert effects(findings_of(services)) == set()


@pytest.mark.parametrize(
    ("statement", "effect"),
    [
        ("redis-cli -h main config set appendonly no", Effect.UNDECIDED),
        ("redis-cli -h main \\\n config set appendonly no", Effect.UNDECIDED),
        ("redis-cli -h main -a 'a;b' config set appendonly no", Effect.UNDECIDED),
        ("printf 'ping\\nflushall' | redis-cli -h main", Effect.UNDECIDED),
        ("redis-cli -h main <<E\nping\nconfig set appendonly no\nE", Effect.UNDECIDED),
        ("C='redis-cli -h main'; $C flushall", Effect.UNDECIDED),
        ("K=appendonly; redis-cli -h main config set $K no", Effect.UNDECIDED),
        ("redis-cli -h main config set hz 5", Effect.REPAIR),
        ("redis-cli -h main -n 1 set ready 1", None),
        ("redis-cli -h cache flushall", None),
        ("# redis-cli -h main flushall", None),
    ],
)
def test_a_changing_command_counts_after_a_wait(statement, effect):
    text = f"until redis-cli -h main ping; do sleep 1; done\n{statement}\nredis-server {COPY}"
    findings = findings_of({"main": AOF, "cache": "--hz 5", "copy": script(text)}, nodes=1)
    assert effects(findings) == ({effect} if effect else set())


@pytest.mark.parametrize(("host", "remarks"), [("main", 1), ("10.0.0.2", 0), ("db.example", 0)])
def test_monitoring_a_container_by_name_is_a_remark(host, remarks):
    main = {"networks": {"default": {"ipv4_address": "10.0.0.2"}}}
    findings = review(conf=MONITOR.replace("main", host), main=main)
    found = [each.effect for each in findings if "slow name lookup" in each.text]
    assert found == [Effect.REMARK] * remarks


@pytest.mark.parametrize(
    ("name", "keys", "reason"),
    [
        ("n0", {"image": "bitnami/redis-cluster:7"}, "generates its configuration"),
        ("db", {"image": "bitnami/redis:7"}, "generates its configuration"),
        ("db", {"image": "someone/redis-cluster"}, "does not know its image"),
        ("redis", {"build": "absent"}, "Dockerfile"),
        ("db", {"build": "."}, "Dockerfile"),
        ("db", script("./start"), "its script"),
        ("db", script("redis-server || redis-server --hz 1"), "several ways"),
        ("db", script("A=$(cat /a); redis-server --appendonly $A"), "variable"),
        ("db", server("/etc/redis.conf", build="."), "no volume provides"),
    ],
)
def test_a_refusal_names_its_reason_and_the_command(name, keys, reason):
    Path("Dockerfile").write_text("FROM redis:7\nCMD redis-server /etc/redis.conf")
    with pytest.raises(UsageError, match=reason) as refusal:
        findings_of({"web": {"build": "."}, name: keys})
    command = f"docker compose exec -T {name} redis-cli CONFIG GET '*' > settings.txt"
    assert f"`{command}`, and pass `--config settings.txt`" in str(refusal.value)


def test_an_unknown_image_is_the_primary_only_if_it_is_followed_or_alone():
    tools = {"redis-jobs": {"build": "absent"}, "gate": script("wait-for main:6379")}
    services = tools | {"main": AOF, "copy": COPY}
    assert effects(findings_of(services)) == set()
    with pytest.raises(UsageError, match="how main starts"):
        findings_of({"main": {"image": "someone/store"}, "copy": COPY})


def test_inactive_services_are_named(monkeypatch):
    services = {"main": AOF, "copy": server(COPY, profiles=["ha"])}
    phrase = "the inactive service copy (set COMPOSE_PROFILES=ha)"
    assert phrase in str(findings_of(services))
    with pytest.raises(UsageError, match="inactive service main"):
        findings_of({"main": server(AOF, profiles=["ha"]), "copy": COPY})
    monkeypatch.setenv("COMPOSE_PROFILES", "ha")
    assert "inactive" not in str(findings_of(services))
