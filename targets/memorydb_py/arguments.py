"""The command line of a process: what it takes, and what would not be safe."""

from __future__ import annotations

import argparse
import ipaddress
import os
import ssl
from collections.abc import Sequence
from pathlib import Path

from harness.host import Address
from targets.engine.served import served_by
from targets.memorydb_py.bugs import BUGS
from targets.memorydb_py.log.interface import FIRST
from targets.memorydb_py.node.access.users import Users
from targets.memorydb_py.node.commands import own_commands
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.processes import PASSWORD, SECRET
from targets.memorydb_py.slots.ownership import EVERY_SLOT, from_text, to_text

ABOUT = "A node, an AZ of the log, a snapshotter, or an object store of the reference."


def address(text: str) -> Address:
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal():
        raise argparse.ArgumentTypeError(
            f"{text}: give HOST:PORT; the host 0.0.0.0 serves on every interface"
        )
    return host, int(port)


def ports(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    if not low.isdecimal() or not high.isdecimal() or int(low) > int(high):
        raise argparse.ArgumentTypeError(f"{text}: give LOW-HIGH, as in 17001-17099")
    return int(low), int(high)


def is_loopback(host: str) -> bool:
    """Return whether only this machine reaches an address."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def secret_of(given: Path | None, variable: str) -> str:
    """Return a secret from a file, else from an environment variable, else an empty one."""
    if given is None:
        return os.environ.get(variable, "")
    return given.read_text(encoding="utf-8", errors="surrogateescape").rstrip("\n")


def named(texts: list[str]) -> dict[str, Address]:
    return {name: address(at) for name, _, at in (text.partition("=") for text in texts)}


def parsed(argv: Sequence[str] | None = None) -> argparse.Namespace:
    """Return the arguments, with what `check` adds."""
    parser = argparse.ArgumentParser(prog="python -m targets.memorydb_py", description=ABOUT)
    parser.add_argument("role", choices=["node", "az", "snapshotter", "objects"])
    parser.add_argument("--name", required=True)
    parser.add_argument("--listen", type=address, required=True, metavar="HOST:PORT")
    parser.add_argument("--az", action="append", default=[], metavar="NAME=HOST:PORT",
                        help="an AZ; give all three, nearest first")  # fmt: skip
    parser.add_argument("--node", action="append", default=[], metavar="NAME=HOST:PORT",
                        help="a node's address for clients; give all of the shard")  # fmt: skip
    parser.add_argument("--shard", action="append", default=[], metavar="NAME",
                        help="the shard of a node; give an AZ and a snapshotter all of them "
                        f"[{FIRST}]")  # fmt: skip
    parser.add_argument("--slots", default=to_text(EVERY_SLOT), metavar="FIRST-LAST ...",
                        help="the shard's slots when its log begins [%(default)s]")  # fmt: skip
    parser.add_argument("--option", action="append", default=[], metavar="NAME=VALUE")
    parser.add_argument("--dir", type=Path, default=Path())
    parser.add_argument("--snapshots", type=Path, metavar="FOLDER",
                        help="the object store: a folder from which nodes recover")  # fmt: skip
    parser.add_argument("--objects", type=address, metavar="HOST:PORT",
                        help="the process with the object store, instead of a folder")  # fmt: skip
    parser.add_argument("--every", type=int, default=100_000, metavar="ENTRIES",
                        help="how far the newest snapshot may be behind the log")  # fmt: skip
    parser.add_argument("--secret-file", type=Path, metavar="FILE",
                        help="the secret that all processes of the log share "
                        f"[the environment variable {SECRET}]")  # fmt: skip
    parser.add_argument("--password-file", type=Path, metavar="FILE",
                        help="the password of clients "
                        f"[the environment variable {PASSWORD}]")  # fmt: skip
    parser.add_argument("--acl-file", type=Path, metavar="FILE",
                        help="the users of a node, a line each, as ACL LIST has them")  # fmt: skip
    parser.add_argument("--tls-cert", type=Path, metavar="FILE",
                        help="the certificate of a node: its clients must use TLS")  # fmt: skip
    parser.add_argument("--tls-key", type=Path, metavar="FILE",
                        help="its private key, without a passphrase [in --tls-cert]")  # fmt: skip
    parser.add_argument("--tls-ca", type=Path, metavar="FILE",
                        help="clients must have a certificate of this authority")  # fmt: skip
    parser.add_argument("--create", action="store_true", help="create a new, empty log")
    parser.add_argument("--bug", choices=sorted(BUGS), metavar="NAME",
                        help="a deliberate bug, see `harness list`")  # fmt: skip
    parser.add_argument("--dial-from", type=ports, metavar="LOW-HIGH",
                        help="open connections from these ports")  # fmt: skip
    given = parser.parse_args(argv)
    try:
        check(given)
    except ValueError as e:
        parser.error(str(e))
    return given


def tls_of(given: argparse.Namespace) -> ssl.SSLContext | None:
    """Return how a node's clients connect; raises ValueError or OSError."""
    files = {"--tls-cert": given.tls_cert, "--tls-key": given.tls_key, "--tls-ca": given.tls_ca}
    named = [f"{option} {file}" for option, file in files.items() if file is not None]
    if not named:
        return None
    if given.role != "node" or given.tls_cert is None:
        raise ValueError(f"{named[0]}: only a node takes it, and only with --tls-cert")
    for file in filter(None, files.values()):
        file.read_bytes()  # the errors of `ssl` name no file
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(given.tls_cert, given.tls_key, password="")
        if given.tls_ca is not None:
            context.load_verify_locations(given.tls_ca)
            context.verify_mode = ssl.CERT_REQUIRED
    except ssl.SSLError as e:
        raise ValueError(
            f"{', '.join(named)}: {e.reason or 'not readable'}: give certificates and the key of "
            "the first one as PEM, without a passphrase"
        ) from e
    return context


def _settings(given: argparse.Namespace) -> Settings:
    options = dict(o.partition("=")[::2] for o in given.option)
    if "requirepass" in options:
        raise ValueError(
            "--option requirepass: every user of this machine sees arguments: give --password-file"
        )
    if given.password:
        options["requirepass"] = given.password
    try:
        return Settings.parse(options)
    except ValueError as e:
        raise ValueError(f"--option {e}") from e


def _users(given: argparse.Namespace) -> Users:
    version = given.settings.version
    try:
        return Users({**served_by(version), **own_commands(version)}, given.password, given.users)
    except ValueError as e:
        raise ValueError(f"--acl-file {given.acl_file}: {e}") from e


def check(given: argparse.Namespace) -> None:
    """Add addresses by name (`azs`, `nodes`), `secret`, `password`, `users`, `tls` and `settings`
    to the arguments. Raises ValueError for what can't be, or would not be safe."""
    try:
        given.azs, given.nodes = named(given.az), named(given.node)
        given.secret = secret_of(given.secret_file, SECRET)
        given.password = secret_of(given.password_file, PASSWORD) if given.role == "node" else ""
        given.users = b"" if given.acl_file is None else given.acl_file.read_bytes()
        given.tls = tls_of(given)
    except argparse.ArgumentTypeError as e:
        raise ValueError(str(e)) from e
    except OSError as e:
        raise ValueError(f"{e.filename}: {e.strerror}") from e
    given.settings = _settings(given)
    closed = given.role == "node" and not _users(given).are_open
    needs = {"node": ("--password-file", closed), "az": ("--secret-file", given.secret),
             "objects": ("--secret-file", given.secret)}  # fmt: skip
    option, has = needs.get(given.role, ("", "none needed"))
    if not has and not is_loopback(given.listen[0]):
        raise ValueError(
            f"--listen {given.listen[0]}: other machines reach this address: give {option} too"
        )
    given.shard = given.shard or [FIRST]
    try:
        given.slots = from_text(given.slots)
    except ValueError as e:
        raise ValueError(f"--slots {e}") from e
    if given.role == "az" and given.name not in given.azs:
        raise ValueError(f"--az must name {given.name} too")
    if given.role == "snapshotter" and given.snapshots is None and given.objects is None:
        raise ValueError("a snapshotter requires --snapshots or --objects")
    if given.role == "objects" and given.snapshots is None:
        raise ValueError("an object store requires --snapshots, its folder")
