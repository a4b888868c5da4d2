"""Reading the settings of a host from OpenSSH configuration files, which the tests create."""

import asyncio
import os
import shlex
import shutil
from pathlib import Path

import pytest

from harness.environments.ssh import connection
from harness.environments.ssh.config import HostConfig, Login, host_config, parse_hosts
from harness.environments.ssh.connection import HostConnection
from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.deployment_options import Place
from tests.conftest import skip_unless_available
from tests.support.hosts import SshHosts


def resolve_host_config(folder: Path, text: str, host: str = "db1") -> HostConfig:
    skip_unless_available(shutil.which("ssh"), "ssh is not installed")
    file = folder / "config"
    file.write_text(text)
    return host_config(parse_hosts(host)[0], file=file)


@pytest.mark.real
def test_include_directive_is_applied(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text("Host db1\n  HostName 10.1.2.3\n  User ann\n  Port 2222\n")
    found = resolve_host_config(tmp_path, f"Include {tmp_path}/ho*\n")
    assert (found.host, found.user, found.port) == ("10.1.2.3", "ann", 2222)


@pytest.mark.real
@pytest.mark.parametrize("match", ['exec "false"', "originalhost other", "user nobody-like-it"])
def test_non_matching_match_block_is_ignored(match: str, tmp_path: Path) -> None:
    found = resolve_host_config(
        tmp_path, f"Match {match}\n  User root\nHost db1\n  HostName 10.1.2.3\n"
    )
    assert (found.host, found.user != "root" or os.getuid() == 0) == ("10.1.2.3", True)
    assert resolve_host_config(tmp_path, f"Match {match}\n  Port 7\n").port == 22


@pytest.mark.real
def test_an_explicit_user_and_port_override_the_configuration(tmp_path: Path) -> None:
    text = "Host db1\n  User ann\n  Port 2222\nMatch user bob\n  HostName for-bob\n"
    found = resolve_host_config(tmp_path, text, "bob@db1:23")
    assert (found.host, found.user, found.port) == ("for-bob", "bob", 23)


@pytest.mark.real
def test_paths_of_identity_and_known_hosts_files_are_expanded(tmp_path: Path) -> None:
    key = tmp_path / "ann_key"
    key.touch()
    found = resolve_host_config(
        tmp_path,
        "Host db1\n  User ann\n  IdentityFile "
        f"{tmp_path}/%r_key\n"
        f"  UserKnownHostsFile {tmp_path}/a {tmp_path}/b\n"
        "  GlobalKnownHostsFile /etc/known\n",
    )
    assert found.keys == [str(key)]
    assert found.known_hosts == [f"{tmp_path}/a", f"{tmp_path}/b", "/etc/known"]


@pytest.mark.real
@pytest.mark.parametrize(
    ("line", "proxy"),
    [
        ("ProxyJump bastion", "ssh -o BatchMode=yes -W '[db1]:22' ssh://bastion"),
        ("ProxyJump a:23,ann@b", "ssh -o BatchMode=yes -J a:23 -W '[db1]:22' ssh://ann@b"),
        ("ProxyCommand nc -x proxy %h %p", "nc -x proxy db1 22"),
        ("ProxyCommand none", None),
        ("Compression no", None),
    ],
)
def test_jump_host_setting_is_used(line: str, proxy: str | None, tmp_path: Path) -> None:
    assert resolve_host_config(tmp_path, f"Host db1\n  {line}\n").proxy == proxy


@pytest.mark.real
def test_settings_that_openssh_rejects_are_reported(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="`ssh -G` rejected the SSH configuration"):
        resolve_host_config(tmp_path, "Host db1\n  NoSuchSetting yes\n")


def test_without_ssh_the_file_is_parsed_directly_with_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    file = tmp_path / "config"
    file.write_text("Host db1\n  HostName 10.1.2.3\n")
    assert host_config(Login("db1", "db1", None, None), file=file).host == "10.1.2.3"
    assert "ssh is not installed" in capfd.readouterr().err
    found = host_config(Login("db1", "db1", None, None), file=tmp_path / "missing")
    assert (found.host, found.port, found.user) == ("db1", 22, None)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("ann@db1:23 db2", [("db1", "ann", 23), ("db2", None, None)]),
        ("ssh://ann@db1", [("db1", "ann", None)]),
        ("::1;ann@[::2]:23", [("::1", None, None), ("::2", "ann", 23)]),
    ],
)
def test_host_lists_use_the_same_syntax_as_other_addresses(
    text: str, found: list[tuple[str, str | None, int | None]]
) -> None:
    assert [(each.host, each.user, each.port) for each in parse_hosts(text)] == found


@pytest.mark.real
def test_host_is_reached_through_a_jump_host(
    ssh: SshHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = ssh.addresses[:2]
    known = f"UserKnownHostsFile={ssh.known_hosts}"
    proxy_command = [
        "ssh",
        "-F",
        "none",
        "-i",
        str(ssh.identity),
        "-o",
        "BatchMode=yes",
        "-o",
        known,
        "-W",
        f"[{second}]:22",
        f"root@{first}",
    ]
    config = HostConfig(host=second, user="root", proxy=shlex.join(proxy_command))
    monkeypatch.setattr(connection, "host_config", lambda login: config)
    place = Place(identity=str(ssh.identity), known_hosts=str(ssh.known_hosts))

    async def connect_and_identify() -> tuple[str, str]:
        host = HostConnection(Login("db2", "db2", None, None), place)
        try:
            await host.open()
            return host.address, await host.user.run("echo $HOSTNAME")
        finally:
            await host.close()

    assert asyncio.run(connect_and_identify()) == (second, f"{ssh.names[1]}\n")


def test_broken_jump_host_reports_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    config = HostConfig(host="db2", user="root", proxy="sh -c 'echo no route >&2'")
    monkeypatch.setattr(connection, "host_config", lambda login: config)

    async def connect() -> None:
        host = HostConnection(Login("db2", "db2", None, None), Place())
        try:
            await host.open()
        finally:
            await host.close()

    with pytest.raises(EnvironmentFailed, match=r"host db2.*: no route"):
        asyncio.run(connect())
