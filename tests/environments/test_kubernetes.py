"""The parts of the Kubernetes environment that need no cluster."""

import json
import sys

import msgspec
import pytest

from harness.checkers.health.recovery import Recovers
from harness.checkers.verdict import UNKNOWN
from harness.environments.kubernetes.access import DirectAccess
from harness.environments.kubernetes.objects import Pod, Service, own_services
from harness.environments.kubernetes.tracker import Slot, assign
from harness.generators import seconds
from harness.history.event_types.observations import ACCESS, BlindSpot
from harness.history.events import Healed, Settled
from tests.support.conditions import closed_port
from tests.support.timelines import timeline

OPTIONS = {"--env": "kubernetes", "--context": "test", "--namespace": "shop", "--label": "a=b"}
ARGUMENTS = [f"{flag}={value}" for flag, value in OPTIONS.items()]
POD_NAME = "statefulset.kubernetes.io/pod-name"


def pod(name, ip="192.0.2.1", owner="StatefulSet/redis", spec=None, **labels):
    kind, owner_name = owner.split("/")
    metadata = {
        "name": name,
        "namespace": "shop",
        "uid": name + ip,
        "labels": {POD_NAME: name, **labels},
        "ownerReferences": [{"kind": kind, "name": owner_name, "controller": True}],
    }
    spec = spec or {"containers": [{"name": "redis"}]}
    return msgspec.convert(
        {"metadata": metadata, "spec": spec, "status": {"podIPs": [{"ip": ip}]}}, Pod
    )


@pytest.fixture
def kubeconfig(tmp_path, monkeypatch):
    """A kubeconfig whose current context, `test`, leads to a closed port."""
    path = tmp_path / "kubeconfig"
    with closed_port() as port:
        config = {
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{port}"}}],
            "users": [{"name": "u", "user": {}}],
            "contexts": [{"name": "test", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "test",
        }
        path.write_text(json.dumps(config))
        monkeypatch.setenv("KUBECONFIG", str(path))
        monkeypatch.setenv("no_proxy", "*")
        yield path


@pytest.mark.parametrize("flag", ["--context", "--namespace", "--label"])
def test_the_selection_has_no_defaults(refused, kubeconfig, flag):
    others = [each for each in ARGUMENTS if not each.startswith(flag)]
    for empty in ([], [flag, " "]):
        assert f"requires {flag};" in refused(*others, *empty)[1]


@pytest.mark.slow
def test_only_the_named_context_is_used(refused, kubeconfig, monkeypatch):
    monkeypatch.setattr(
        "kr8s._auth.KubeAuth._load_service_account", lambda self: pytest.fail("it fell back")
    )
    assert "cannot reach the Kubernetes API server http://127.0.0.1" in refused(*ARGUMENTS)[1]
    other = [each.replace("=test", "=other") for each in ARGUMENTS]
    assert "no context other in" in refused(*other)[1]
    kubeconfig.unlink()
    assert "--context test: no context test in" in refused(*ARGUMENTS)[1]


def test_a_missing_library_names_the_extra(refused, kubeconfig, monkeypatch):
    monkeypatch.setitem(sys.modules, "harness.environments.kubernetes.client", None)
    assert "consistency-harness[kubernetes]" in refused(*ARGUMENTS)[1]


def test_a_stateful_pod_keeps_its_slot_and_its_old_address_is_never_dialled():
    slot, other, access = Slot(pod("redis-0")), pod("redis-3"), DirectAccess()
    assert assign([slot], [other]) == [other]
    assert access.address(slot, 6379)[0] == "127.0.0.1"
    assert assign([slot], [other, pod("redis-0", "192.0.2.9")]) == [other]
    assert access.address(slot, 6379) == ("192.0.2.9", 6379)
    access.close()


def test_a_deployments_pod_fills_a_slot_only_after_its_predecessor_has_gone():
    old, new = (pod(name, owner="ReplicaSet/sentinel") for name in "ab")
    slot, unrelated = Slot(old), pod("c", owner="ReplicaSet/proxy")
    assert assign([slot], [old, new]) == [new]
    assert assign([slot], [unrelated, new]) == [unrelated]
    assert slot.holds(new)


def test_a_sidecar_of_a_deleted_pod_does_not_hold_up_the_replacement():
    old, new = (pod(name, owner="ReplicaSet/redis") for name in "ab")
    replace = msgspec.structs.replace
    old = replace(old, metadata=replace(old.metadata, deletion_timestamp="2026-01-01T00:00:00Z"))
    slot = Slot(old, ports=[6379])
    assert assign([slot], [old, new]) == [new]
    slot.ended_logs.add((old.uid, "redis"))
    assert assign([slot], [old, new]) == assign([slot], [old, new]) == []
    assert slot.holds(new)


def test_a_service_that_selects_by_role_is_no_address_of_a_pod():
    pods = [pod("redis-0", role="master"), pod("redis-1")]
    metadata = {"name": "announce", "namespace": "shop", "uid": ""}
    services = [
        msgspec.convert({"metadata": metadata, "spec": {"selector": selector}}, Service)
        for selector in ({POD_NAME: "redis-0"}, {"role": "master"}, {})
    ]
    assert [own_services(each, pods, services) for each in pods] == [services[:1], []]


@pytest.mark.parametrize(
    ("since", "until", "valid"),
    [(1, 9, False), (20, 21, False), (20, 40, UNKNOWN), (69, 71, UNKNOWN)],
)
def test_lost_access_excuses_only_a_late_recovery_that_it_can_explain(since, until, valid):
    gap = BlindSpot(observation=ACCESS, what="lost", since=seconds(since), until=seconds(until))
    recorded = timeline((10, Healed()), (70, Settled(ms=60_000)), (72, gap))
    assert Recovers(50).check(recorded).valid == valid
