"""Parses and validates the command line of a server process."""

from __future__ import annotations

import argparse
import ipaddress
import os
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from harness.host import Address
from targets.memorydb_py.log.interface import FIRST_SHARD
from targets.memorydb_py.processes import PASSWORD_ENV_VAR, SECRET_ENV_VAR
from targets.memorydb_py.slots.ownership import EVERY_SLOT, format_slot_ranges, parse_slot_ranges

if TYPE_CHECKING:
    from targets.memorydb_py.node.access.users import Users
    from targets.memorydb_py.node.settings import Settings

ABOUT = (
    "Run one process of the MemoryDB reference implementation: a database node (node), a replica "
    "of the transaction log in one availability zone (az), a snapshotter (snapshotter), or an "
    "object store for snapshots (objects)."
)


def parse_address(text: str) -> Address:
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal():
        raise argparse.ArgumentTypeError(
            f"{text}: expected HOST:PORT; use the host 0.0.0.0 to listen on all interfaces"
        )
    return host, int(port)


def parse_port_range(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    if not low.isdecimal() or not high.isdecimal() or int(low) > int(high):
        raise argparse.ArgumentTypeError(
            f"{text}: expected a port range LOW-HIGH, such as 17001-17099"
        )
    return int(low), int(high)


class _BugNames:
    """The choices of --bug, loaded on demand because the bugs import every role's components."""

    def __iter__(self) -> Iterator[str]:
        from targets.memorydb_py.bugs import BUGS

        return iter(sorted(BUGS))


def is_loopback(host: str) -> bool:
    """Return whether a host name or address is reachable only from this machine."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def read_secret(given: Path | None, variable: str) -> str:
    """Return a secret from a file if one is given, else from an environment variable, else ""."""
    if given is None:
        return os.environ.get(variable, "")
    return given.read_text(encoding="utf-8", errors="surrogateescape").rstrip("\n")


def parse_named_addresses(texts: list[str]) -> dict[str, Address]:
    return {name: parse_address(at) for name, _, at in (text.partition("=") for text in texts)}


def parse_arguments(argv: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse and validate the command line, adding the derived attributes of
    `validate_arguments`."""
    parser = argparse.ArgumentParser(prog="python -m targets.memorydb_py", description=ABOUT)
    add = parser.add_argument
    # fmt: off
    add("role", choices=["node", "az", "snapshotter", "objects"], help="the kind of process to run")
    add("--name", required=True, help="name of this process, as used in --az and --node")
    add("--listen", type=parse_address, required=True, metavar="HOST:PORT",
        help="address to listen on")
    add("--az", action="append", default=[], metavar="NAME=HOST:PORT",
        help="address of a transaction log replica; repeat for all three, nearest first")
    add("--node", action="append", default=[], metavar="NAME=HOST:PORT",
        help="address at which clients reach a node; repeat for every node of the shard")
    add("--shard", action="append", default=[], metavar="NAME",
        help="shard that this node belongs to; for a log replica or a snapshotter, repeat for "
        f"every shard [{FIRST_SHARD}]")
    add("--slots", default=format_slot_ranges(EVERY_SLOT), metavar="FIRST-LAST ...",
        help="hash slots that a new shard initially owns [%(default)s]")
    add("--option", action="append", default=[], metavar="NAME=VALUE",
        help="set a node option or a threshold, such as lease-ms=600; can be repeated")
    add("--dir", type=Path, default=Path(), help="data directory [the current directory]")
    add("--snapshots", type=Path, metavar="FOLDER",
        help="directory that stores the snapshots from which nodes recover")
    add("--objects", type=parse_address, metavar="HOST:PORT",
        help="address of the object store process, to use instead of --snapshots")
    add("--every", type=int, metavar="ENTRIES",
        help="number of log entries after which a snapshot is due, unless the log's size causes "
        "a snapshot earlier [100000, with a pause after a large snapshot]")
    add("--throttle", action="store_true", help="pause after a large snapshot, despite --every")
    add("--secret-file", type=Path, metavar="FILE",
        help="file with the shared secret that authenticates connections to the transaction log "
        f"and the object store [the environment variable {SECRET_ENV_VAR}]")
    add("--password-file", type=Path, metavar="FILE",
        help="file with the password that clients must send "
        f"[the environment variable {PASSWORD_ENV_VAR}]")
    add("--acl-file", type=Path, metavar="FILE",
        help="file with a node's ACL users, one per line in the format of ACL LIST")
    add("--no-acl-load", action="store_true", help="read --acl-file only once, and reject ACL LOAD")
    add("--tls-cert", type=Path, metavar="FILE",
        help="a node's TLS certificate; clients must then connect with TLS")
    add("--tls-key", type=Path, metavar="FILE",
        help="private key of the TLS certificate, without a passphrase [read from --tls-cert]")
    add("--tls-ca", type=Path, metavar="FILE",
        help="require client certificates signed by this certificate authority")
    add("--create", action="store_true", help="create a new, empty transaction log")
    add("--bug", choices=_BugNames(), metavar="NAME",
        help="enable a deliberate bug; `harness list` shows the names")
    add("--dial-from", type=parse_port_range, metavar="LOW-HIGH",
        help="source port range for outgoing connections")
    # fmt: on
    given = parser.parse_args(argv)
    try:
        validate_arguments(given)
    except ValueError as e:
        parser.error(str(e))
    return given


def create_tls_context(given: argparse.Namespace) -> ssl.SSLContext | None:
    """Return the TLS context for a node's clients, or None. Raises ValueError or OSError."""
    files = {"--tls-cert": given.tls_cert, "--tls-key": given.tls_key, "--tls-ca": given.tls_ca}
    named = [f"{option} {file}" for option, file in files.items() if file is not None]
    if not named:
        return None
    if given.role != "node" or given.tls_cert is None:
        raise ValueError(
            f"{named[0]}: TLS options apply only to the node role, and require --tls-cert"
        )
    for file in filter(None, files.values()):
        file.read_bytes()  # Read each file first, because the errors of `ssl` do not name the file.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(given.tls_cert, given.tls_key, password="")
        if given.tls_ca is not None:
            context.load_verify_locations(given.tls_ca)
            context.verify_mode = ssl.CERT_REQUIRED
    except ssl.SSLError as e:
        raise ValueError(
            f"{', '.join(named)}: {e.reason or 'not readable'}; expected PEM certificates and the "
            "private key of the first certificate, without a passphrase"
        ) from e
    return context


def _parse_settings(given: argparse.Namespace) -> Settings:
    from targets.memorydb_py.node.settings import Settings

    options = dict(o.partition("=")[::2] for o in given.option)
    if "requirepass" in options:
        raise ValueError(
            "--option requirepass is not allowed, because other users of this machine can see "
            "command-line arguments; use --password-file"
        )
    if given.password:
        options["requirepass"] = given.password
    try:
        return Settings.parse(options)
    except ValueError as e:
        raise ValueError(f"--option {e}") from e


def _parse_users(given: argparse.Namespace) -> Users:
    from targets.engine.command_table import server_command_table
    from targets.memorydb_py.node.access.users import Users
    from targets.memorydb_py.node.commands import own_commands

    version = given.settings.version
    try:
        return Users(
            {**server_command_table(version), **own_commands(version)}, given.password, given.users
        )
    except ValueError as e:
        raise ValueError(f"--acl-file {given.acl_file}: {e}") from e


def validate_arguments(given: argparse.Namespace) -> None:
    """Validate the arguments; raise ValueError for an invalid or insecure configuration.

    Adds the derived attributes `azs`, `nodes`, `secret`, `password`, `users`, `tls` and `settings`.
    """
    try:
        given.azs, given.nodes = parse_named_addresses(given.az), parse_named_addresses(given.node)
        given.secret = read_secret(given.secret_file, SECRET_ENV_VAR)
        given.password = (
            read_secret(given.password_file, PASSWORD_ENV_VAR) if given.role == "node" else ""
        )
        given.users = b"" if given.acl_file is None else given.acl_file.read_bytes()
        given.tls = create_tls_context(given)
    except argparse.ArgumentTypeError as e:
        raise ValueError(str(e)) from e
    except OSError as e:
        raise ValueError(f"{e.filename}: {e.strerror}") from e
    # An AZ rarely has settings, and importing them would import the engine.
    given.settings = None if given.role == "az" and not given.option else _parse_settings(given)
    requires_login = given.role == "node" and not _parse_users(given).allow_anonymous
    needs = {
        "node": ("--password-file", requires_login),
        "az": ("--secret-file", given.secret),
        "objects": ("--secret-file", given.secret),
    }
    option, is_protected = needs.get(given.role, ("", "none needed"))
    if not is_protected and not is_loopback(given.listen[0]):
        raise ValueError(
            f"--listen {given.listen[0]}: other machines can reach this address, so {option} is "
            "required"
        )
    given.throttled = given.every is None or given.throttle
    given.every = 100_000 if given.every is None else given.every
    given.shard = given.shard or [FIRST_SHARD]
    try:
        given.slots = parse_slot_ranges(given.slots)
    except ValueError as e:
        raise ValueError(f"--slots {e}") from e
    if given.role == "az" and given.name not in given.azs:
        raise ValueError(
            "--az must list every replica of the transaction log, including the one being started, "
            f"{given.name}"
        )
    if given.role == "snapshotter" and given.snapshots is None and given.objects is None:
        raise ValueError(
            "a snapshotter needs a place to store snapshots: pass --snapshots or --objects"
        )
    if given.role == "objects" and given.snapshots is None:
        raise ValueError(
            "an object store requires --snapshots, the directory that stores its snapshots"
        )
