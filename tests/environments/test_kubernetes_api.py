"""Logins, throttling and watches, against a mock of the API server."""

import asyncio
import base64
import json
import os
import socket
import subprocess
import time
from contextlib import closing, suppress
from unittest.mock import AsyncMock, Mock
from urllib.parse import parse_qs, urlsplit

import msgspec
import pytest

from harness.environments.kubernetes import api, login, logs, tracker
from harness.environments.kubernetes.access import ForwardedAccess
from harness.environments.kubernetes.api import Selection, log_in, query
from harness.environments.kubernetes.environment import KubernetesEnvironment
from harness.environments.kubernetes.kubeconfig import resolve
from harness.environments.kubernetes.objects import Pod
from harness.errors import Unreachable, UsageError
from harness.inputs.deployment_options import Place
from harness.nemesis.user_command import ActiveUserFault
from tests.support.kubernetes.mock_api import PLUGIN_API, KeyPair, MockApi, write_plugin

pytestmark = pytest.mark.slow
SELECTION = Selection("test", "shop", "a=b")
POD = {
    "metadata": {"name": "redis-0", "namespace": "shop", "uid": "u", "resourceVersion": "2"},
    "spec": {"containers": [{"name": "redis"}]},
    "status": {
        "phase": "Running",
        "podIPs": [{"ip": "127.0.0.1"}],
        "containerStatuses": [{"name": "redis", "containerID": "c", "state": {"running": {}}}],
    },
}
PODS = 200, {"items": [POD], "metadata": {"resourceVersion": "1"}}
THROTTLED, UNAUTHORIZED = (429, {"message": "slow down"}), (401, {"message": "Unauthorized"})


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    return KeyPair(tmp_path_factory.mktemp("keys"))


@pytest.fixture
def server(keys):
    with MockApi(keys) as server:
        yield server


@pytest.fixture(autouse=True)
def configure(server, keys, tmp_path, monkeypatch):
    def write(user=None, **cluster):
        cluster = {"server": server.url, "certificate-authority": str(keys.certificate), **cluster}
        config = {
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user or {"token": "s3cret"}}],
            "contexts": [{"name": "test", "context": {"cluster": "c", "user": "u"}}],
        }
        (tmp_path / "config").write_text(json.dumps(config))

    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.setattr(os, "isatty", lambda _: False)
    write()
    return write


def counting_plugin(folder, then="", **status):
    """Return a user whose token is the number of logins, which is the size of `plugin.calls`."""
    before = f'echo >> "$0.calls"; n=$(($(wc -l < "$0.calls"))); {then}'
    return {"exec": write_plugin(folder / "plugin", {"token": "$n", **status}, before=before)}


def send(function):
    return query(SELECTION, log_in(SELECTION), function)


def get(api):
    return api.request("GET", "pods")


def reject_first_token(request):
    return UNAUTHORIZED if request.headers["authorization"] == ["Bearer 1"] else None


@pytest.mark.parametrize(
    ("user", "cluster", "expected"),
    [
        ({"token": "s3cret", "as-role": "a"}, {}, "user u: .* unknown field `as-role`"),
        ({"token": "s3cret\n"}, {}, "line break"),
        ({"token": ""}, {}, "no credentials"),
        ({"token": "s3cret", "tokenFile": "missing"}, {}, "cannot read /.*/missing"),
        ({"auth-provider": {"name": "gcp"}}, {}, "use an exec plugin"),
        ({"client-certificate-data": "AAAA", "client-key-data": "AAAA"}, {}, "PEM pair"),
        (
            {
                "exec": {
                    "apiVersion": f"{PLUGIN_API}/v1beta1",
                    "command": "./a",
                    "installHint": "Ask",
                }
            },
            {},
            "not found.*: Ask",
        ),
        (None, {"server": ""}, "missing required field `server`"),
        (None, {"proxy-url": "ftp://a:s3cret@proxy.invalid"}, "set proxy-url"),
    ],
)
def test_a_refusal_sends_nothing_and_quotes_no_secret(server, configure, user, cluster, expected):
    configure(user, **cluster)
    with pytest.raises(UsageError, match=expected) as error:
        send(get)
    assert "s3cret" not in str(error.value)
    assert not server.requests


@pytest.mark.parametrize("line", ["a: s3cret: b", "a: *s3cret", "a: !s3cret", "<<: {a: s3cret}"])
def test_a_yaml_error_names_its_line(tmp_path, line):
    (tmp_path / "config").write_text(f"kind: Config\n{line}\n")
    with pytest.raises(UsageError, match="config, line 2: ") as error:
        resolve("test")
    assert "s3cret" not in str(error.value)


@pytest.mark.parametrize(
    ("host", "exempt", "is_direct"),
    [
        ("a.invalid", "b, invalid", True),
        ("a.invalid", "*.invalid:443", True),
        ("a.invalid", ".a.invalid,valid,a.invalid:1,", False),
        ("192.0.2.1", "192.0.2.0/24", True),
        ("192.0.2.1", "2.1", False),
        ("[::1]", "b", True),
    ],
)
def test_no_proxy(configure, monkeypatch, host, exempt, is_direct):
    configure(server=f"https://{host}")
    monkeypatch.setenv("HTTPS_PROXY", "proxy.invalid:1")
    monkeypatch.setenv("NO_PROXY", exempt)
    assert resolve("test").proxy == (None if is_direct else "http://proxy.invalid:1")


def test_an_oidc_token_is_sent(server, configure):
    configure({"auth-provider": {"name": "oidc", "config": {"id-token": "t"}}})
    send(get)
    assert server.requests[0].headers == {"authorization": ["Bearer t"]}


@pytest.mark.parametrize("outcome", ["{}", "Unauthorized", "code 3: SSO expired"])
def test_requests_share_one_renewal(server, configure, tmp_path, monkeypatch, outcome):
    monkeypatch.setattr(login, "RENEWAL_PAUSE_S", 300)
    failure = "[ $n = 1 ] || { printf '\\nSSO\\nexpired' >&2; exit 3; }"
    configure(counting_plugin(tmp_path, failure if "SSO" in outcome else ""))
    server.reply = reject_first_token if outcome == "{}" else lambda _: UNAUTHORIZED
    shared = log_in(SELECTION)
    for _ in range(2):
        results = query(
            SELECTION, shared, lambda a: asyncio.gather(*map(get, [a] * 8), return_exceptions=True)
        )
        assert all(outcome in str(each) for each in results), results
    assert (tmp_path / "plugin.calls").stat().st_size == 2


def test_an_expired_token_is_not_sent(server, configure, tmp_path, monkeypatch):
    monkeypatch.setattr(login, "RENEWAL_PAUSE_S", 0)
    configure(counting_plugin(tmp_path, expirationTimestamp="2001-01-01T00:00:00Z"))
    send(get)
    assert [each.headers["authorization"] for each in server.requests] == [["Bearer 2"]]


@pytest.mark.system
def test_streams_keep_the_login_if_the_kubeconfig_changes(server, configure, tmp_path):
    configure({**counting_plugin(tmp_path), "as": "limited"})
    shared, server.reply = log_in(SELECTION), reject_first_token
    configure({"token": "another"})
    with closing(ForwardedAccess(SELECTION, shared, 0)) as access:
        address = access.address(tracker.Slot(msgspec.convert(POD, Pod)), 1)
        with socket.create_connection(address, 60) as client:
            assert client.recv(5) == b"hello"
    assert query(SELECTION, shared, lambda api: api.execute("redis-0", "redis", ":")) == "hello"
    identities = {
        (*r.headers["authorization"], *r.headers["impersonate-user"]) for r in server.requests
    }
    assert identities == {("Bearer 1", "limited"), ("Bearer 2", "limited")}


@pytest.mark.parametrize("function", [get, lambda api: api.execute("redis-0", "redis", ":")])
def test_a_throttled_request_is_repeated_after_its_delay(server, function):
    server.reply = lambda _: THROTTLED if len(server.requests) == 1 else None
    began = time.monotonic()
    send(function)
    assert len(server.requests) == 2
    assert time.monotonic() - began >= 1


def test_retries_are_bounded_and_exclude_deletions(server, monkeypatch):
    monkeypatch.setattr(api, "MAX_THROTTLED_S", 1)
    server.reply = lambda _: (503, {"message": "overloaded"})
    for function in (get, lambda api: api.remove_pod(msgspec.convert(POD, Pod), evict=False)):
        with pytest.raises(Unreachable, match="overloaded"):
            send(function)
    assert [r.path.rpartition("/")[2] for r in server.requests] == ["pods", "pods", "redis-0"]


def watch(server, script):
    """Return the tracker after a script of replies, and the version that each request named.

    The tracker's clock advances by a second with each reply.
    """
    replies = iter(script)
    server.reply = lambda _: next(replies)

    def stop_at_the_end(pod):
        if len(server.requests) >= len(script):
            raise asyncio.CancelledError

    async def run(api):
        pods = tracker.PodTracker(api, [], lambda: len(server.requests) * 10**9)
        with suppress(asyncio.CancelledError):
            await pods.run(stop_at_the_end)
        return pods

    pods = send(run)
    queries = [parse_qs(urlsplit(each.path).query) for each in server.requests]
    return pods, [each.get("resourceVersion", ["list"])[0] for each in queries]


def test_a_watch_resumes_from_its_last_version(server):
    changed = 200, {"type": "MODIFIED", "object": POD}
    bookmark = 200, {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "3"}}}
    gone = 200, {"type": "ERROR", "object": {"message": "too old", "code": 410}}
    pods, versions = watch(
        server, [THROTTLED, PODS, changed, (502, None), bookmark, gone, PODS, changed]
    )
    assert versions == ["list", "list", "1", "2", "2", "3", "list", "1"]
    assert len(pods.interruptions) == 2
    assert not pods.outages


@pytest.mark.parametrize("script", [[(403, None)] * 7, [*[(502, None)] * 16, (200, None)]])
def test_a_lasting_interruption_is_an_outage(server, monkeypatch, script):
    monkeypatch.setattr(tracker, "RETRY_S", 0)
    assert len(watch(server, [PODS, *script])[0].outages) == 1


def test_a_log_that_is_throttled_at_the_end_is_completed(server):
    server.reply = lambda _: THROTTLED if len(server.requests) == 1 else (200, 2020)
    deleted = {**POD["metadata"], "deletionTimestamp": "2020"}  # so that the stream ends
    pod = msgspec.convert({**POD, "metadata": deleted}, Pod)

    async def collect(api):
        collector = logs.PodLogs(api, lambda: 1)
        collector.observe(pod, [tracker.Slot(pod)])
        while not (run := collector.runs["c"]).error:
            await asyncio.sleep(0.01)
        await collector.drain()
        return run.error, run.lines

    assert send(collect) == (None, ["2020"])


def test_a_later_clean_up_uses_the_kubeconfig_of_the_killed_run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", "config")
    commands = {"begin": "true", "probe": "true", "heal": 'echo "$KUBECONFIG"'}
    fault = ActiveUserFault("scale", commands, {}, Mock())
    fault._guard = guard = AsyncMock()
    asyncio.run(fault.begin())
    monkeypatch.setenv("KUBECONFIG", "another")
    _, heal = guard.register.call_args_list[0].args
    assert subprocess.check_output(heal, text=True) == f"{tmp_path}/config\n"


def deployment(request):
    replies = {
        "pods": PODS,
        "services": (200, {"items": []}),
        "redis": (200, {"data": {"password": base64.b64encode(b"s3cret\n").decode()}}),
    }
    name = urlsplit(request.path).path.rpartition("/")[2]
    return replies.get(name, (200, {"status": {"allowed": True}}))


def test_doctor_shows_the_destination(server, configure):
    server.reply = deployment
    configure({"token": "s3cret", "as": "limited"})
    place = Place(kube_context="test", namespace="shop", labels=("a=b",))
    expected = f"{server.url}, context test, namespace shop, user u (token) as limited"
    assert ("destination", True, expected) in asyncio.run(KubernetesEnvironment.look_at(place))


def test_a_failed_login_mentions_the_newline_of_its_secret(server, refused, monkeypatch):
    def identify(*_):
        raise UsageError("authentication failed")

    monkeypatch.setattr("harness.environments.kubernetes.environment.identify", identify)
    server.reply = deployment
    _, line = refused(
        "--env=kubernetes",
        "--context=test",
        "--namespace=shop",
        "--label=a=b",
        "--env-option=access=direct",
        "--password-secret=redis:password",
    )
    assert "authentication failed; the Secret of --password-secret ends in a newline" in line
