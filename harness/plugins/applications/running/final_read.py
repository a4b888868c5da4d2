"""Sends the final read of each key to the primary of its shard, and retries failed reads."""

import itertools
import socket
import time
from collections.abc import Container, Generator, Iterator, Sequence
from typing import Final

import redis.exceptions as rx

from harness.environments.protocol import CanStart
from harness.errors import EnvironmentFailed
from harness.history.event_types.observations import OPERATIONS, BlindSpot
from harness.history.events import FinalBegan
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.plugins.applications.recording.final_read import FUNCTIONS, Key, read_all
from harness.plugins.applications.recording.frames import Batch
from harness.plugins.applications.recording.records import ANY
from harness.redis.client import Credentials
from harness.redis.client.login import log_in_blocking
from harness.redis.client.parsers import parse_error
from harness.redis.resp import pack, read_reply
from harness.running.context import RunContext
from harness.topology import Shard, Topology

TIMEOUT_S: Final = 10.0
# Reads are retried because a key may be temporarily unreadable, as while a server loads its data.
MAX_READ_ATTEMPTS: Final = 4
RETRY_DELAY_S: Final = 1.0


def read_final_state(run: RunContext, written: Sequence[Key], number: int) -> Iterator[Batch]:
    """Read back the written keys, and yield that traffic as frames for the recording.

    Connections are numbered from `number`. A key that cannot be read may have been lost, so it
    makes the verdict unknown.
    """
    run.note(FinalBegan())
    numbers = itertools.count(number)
    unread = dict.fromkeys(written, "")
    moved: set[Key] = set()
    for attempt in range(MAX_READ_ATTEMPTS):
        if attempt and unread:
            time.sleep(RETRY_DELAY_S)
        unread = yield from _read_keys_once(run, list(unread), moved, numbers)
    if unread:
        unread_keys_text = f"{len(unread)} of the {len(written)} keys that the application wrote"
        run.note(
            BlindSpot(
                observation=OPERATIONS,
                since=run.now(),
                what=f"{unread_keys_text} could not be read at the end of the run: "
                f"{next(iter(unread.values()))}",
            )
        )


def _read_keys_once(
    run: RunContext, keys_to_read: Sequence[Key], moved: set[Key], numbers: Iterator[int]
) -> Generator[Batch, None, dict[Key, str]]:
    """Try once to read keys, yielding the traffic; return the unread keys, each with the reason.

    Keys that a node redirects are added to `moved`. The known topology is outdated for these keys,
    so every primary is asked for them, and only their owner answers.
    """
    credentials = run.target.options.credentials
    missing = run.target.missing_commands
    by_node, unread = _group_keys_by_primary(run, keys_to_read, moved)
    found: set[Key] = set()
    for node, keys in by_node.items():
        asked = [(database, key) for database, names in keys.items() for key in names]
        try:
            with open_authenticated_socket(run.env.control_address(node), credentials) as server:
                refused = yield from read_all(server, node, keys, next(numbers), missing)
                unread.update({key: f"{node} replied {error}" for key, error in refused.items()})
                moved.update(key for key, error in refused.items() if error.startswith("MOVED"))
                found |= moved.intersection(asked) - refused.keys()
        except (OSError, EnvironmentFailed) as e:
            unread.update(dict.fromkeys(asked, f"{node}: {e}"))
    return {key: reason for key, reason in unread.items() if key not in found}


def _group_keys_by_primary(
    run: RunContext, keys: Sequence[Key], moved: Container[Key]
) -> tuple[dict[str, dict[int, list[bytes]]], dict[Key, str]]:
    """Return the keys grouped by primary and database, and the keys that have no primary."""
    by_primary: dict[str, dict[int, list[bytes]]] = {}
    unroutable: dict[Key, str] = {}
    topology = run.target.topology()
    if run.target.leaderless:  # any node must have the acknowledged writes
        topology = Topology((Shard(nodes=run.env.nodes, primary=run.env.nodes[0]),))
    for database, key in keys:
        if key == ANY and not isinstance(run.env, CanStart):
            # Skip KEYS on a server that the run did not start: it may have millions of unrelated
            # keys.
            continue
        if key in (ANY, FUNCTIONS) or ((database, key) in moved and topology.primaries):
            for node in topology.primaries:
                by_primary.setdefault(node, {}).setdefault(database, []).append(key)
            continue
        shard = topology.of_keys([key.decode("latin-1")])
        if shard is None or shard.primary is None:
            unroutable[database, key] = "no node reports that it is the primary for these keys"
        else:
            by_primary.setdefault(shard.primary, {}).setdefault(database, []).append(key)
    return by_primary, unroutable


def open_authenticated_socket(address: Address, credentials: Credentials) -> socket.socket:
    """Return an authenticated connection. Raises `OSError` or `EnvironmentFailed`."""
    if is_socket(address):
        server = socket.socket(socket.AF_UNIX)
        server.settimeout(TIMEOUT_S)
        server.connect(address[0])
    else:
        server = socket.create_connection(address, TIMEOUT_S)
    if credentials.tls:
        server = credentials.context().wrap_socket(server, server_hostname=address[0])
    username, password = credentials.encoded()

    def authenticate(password: bytes | None) -> None:
        login = [password or b""] if username is None else [username, password or b""]
        server.sendall(pack([b"AUTH", *login]))
        with server.makefile("rb") as replies:
            if (reply := read_reply(replies)) != b"+OK\r\n":
                text = reply.decode(errors="replace").strip()
                error = parse_error(text[1:])
                error.args = (text,)  # with its code
                raise error

    try:
        if username or password:
            log_in_blocking(address, credentials, authenticate)
    except rx.RedisError as e:
        server.close()
        raise EnvironmentFailed(str(e)) from None
    return server
