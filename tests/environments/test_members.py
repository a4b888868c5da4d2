"""Identifying servers among members, and following members whose addresses change."""

import asyncio
import contextlib
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import redis

from harness.environments import plugins
from harness.environments.external import ExternalEnvironment
from harness.environments.members import Identified, Listener, Member, NoServers
from harness.environments.ports import LOOPBACK, PortReservations
from harness.environments.protocol import EnvironmentOptions
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.credentials import Credentials
from targets.replicated.address_book import AddressBook
from tests.support.daemon import Daemon


def identify(members: list[Member], **options: Any) -> Identified:
    return plugins.identify(members, EnvironmentOptions(nodes=1, run_dir=Path(), **options))


def test_other_databases_are_identified_by_their_only_open_port() -> None:
    with socket.create_server((LOOPBACK, 0)) as client, socket.socket() as peer:
        peer.bind((LOOPBACK, 0))
        ports = [each.getsockname()[1] for each in (client, peer)]
        member = Member(kind="pod", name="db", addresses=[LOOPBACK], ports=ports)
        assert identify([member], target_protocol="").nodes == [(member, ports[0])]
        with pytest.raises(NoServers, match="none of the pods db listens on port"):
            identify([member], target_protocol="", first_port=ports[1])
        peer.listen()
        with pytest.raises(UsageError, match="listen on the ports"):
            identify([member], target_protocol="")


def test_a_plugin_for_containers_receives_docker_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    def find(containers: list[Any], port: int, _: Credentials) -> plugins.DiscoveredContainers:
        node, monitor = (plugins.Server(each, each.attrs["port"]) for each in containers)
        return plugins.DiscoveredContainers([node], {"watcher": monitor}, [])

    containers = [SimpleNamespace(name=name, attrs={"port": 5}) for name in "ab"]
    a, b = (Member(kind="container", name=c.name, addresses=[], native=c) for c in containers)
    installed = [*plugins._discoveries(), SimpleNamespace(find=find)]
    monkeypatch.setattr(plugins, "_discoveries", lambda: installed)
    for protocol in ("", "redis"):
        assert identify([a, b], target_protocol=protocol) == ([(a, 5)], {"watcher": (b, 5)})


@pytest.mark.real
def test_a_node_and_its_sidecar_are_found_through_forwarded_ports(
    tmp_path: Path, redis_server: Path
) -> None:
    """The Sentinel knows the node under an address that the member does not list."""
    with contextlib.ExitStack() as stack:
        reserved = stack.enter_context(contextlib.closing(PortReservations()))
        local = {6379: reserved.take(), 26379: reserved.take()}
        (tmp_path / "s.conf").write_text(
            f"sentinel monitor shop {LOOPBACK} {local[6379]} 1\nsentinel auth-pass shop secret\n"
        )
        for port, mode in zip(local.values(), ([], ["s.conf", "--sentinel"]), strict=True):
            options = [*mode, "--port", str(port), "--requirepass", "secret"]
            server = Daemon([redis_server, *options], cwd=tmp_path)
            stack.callback(server.stop)
            server.until_it_listens(port)
        sentinel = stack.enter_context(redis.Redis(LOOPBACK, local[26379], password="secret"))
        server.until(lambda: sentinel.sentinel_master("shop")["runid"], "no run id")
        pod = Member(kind="pod", name="db", addresses=[], forward=lambda p: (LOOPBACK, local[p]))
        found = identify([pod], credentials=Credentials(password="secret"))
        assert found == ([Listener(pod, 6379)], {"sentinel1": Listener(pod, 26379)})
        with pytest.raises(UsageError, match="db: authentication failed"):
            identify([pod], credentials=Credentials(password="another"))


class MovingPods(ExternalEnvironment):
    """Two members behind tunnels, which share the name `all`. Nothing connects to them."""

    monitors = ()
    adopt = revive = NotImplemented

    def __init__(self) -> None:
        super().__init__(EnvironmentOptions(nodes=2, run_dir=Path(), addresses="tunnel:1,tunnel:2"))
        self.hosts = {"n1": "a", "n2": "b"}

    def known_as(self, process: str) -> list[str]:
        return [self.hosts[process], "all"]

    def peer_address(self, process: str) -> Address:
        return self.hosts[process], 6379


def test_addresses_and_aliases_follow_their_members() -> None:
    control: Any = SimpleNamespace(ask=lambda node, *_, **__: asyncio.sleep(0, f"run_id:{node}"))
    env = MovingPods()
    book = AddressBook(env, control)

    def nodes_at(*hosts: str) -> list[str | None]:
        return [book.node_at((host, 6379)) for host in hosts]

    assert env.address("n1", seen_from="n2") == ("a", 6379)
    asyncio.run(book.learn(("alias", 6379), "n1"))
    assert nodes_at("a", "b", "all", "alias") == ["n1", "n2", None, "n1"]
    env.hosts = {"n1": "c", "n2": "a"}
    asyncio.run(book.learn(("b", 6379), "n2"))
    assert nodes_at("a", "b", "c", "alias") == ["n2", None, "n1", None]
    assert [book.is_stale((host, 6379)) for host in ("a", "b", "foreign")] == [False, True, False]
