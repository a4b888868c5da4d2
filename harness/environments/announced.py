"""Asks an existing server under which host names and addresses it announces itself.

The fault proxy must know all of them to rewrite redirections, see `naming`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.inputs.credentials import Credentials

TIMEOUT_S: Final = 2.0
_QUERIES: Final = (
    ("CLUSTER", "NODES"),
    ("CONFIG", "GET", "replica-announce-ip"),
    ("SENTINEL", "CONFIG", "GET", "announce-ip"),
)


def announced_hosts(address: Address, credentials: Credentials) -> list[str]:
    """Return the hosts that a server or Sentinel announces; none if it cannot be queried."""
    anonymous = replace(credentials, username=None, password=None)  # Sentinels often need no login
    for login in dict.fromkeys((credentials, anonymous)):
        try:
            nodes, *settings = _query(address, login)
        except (redis.RedisError, OSError):
            continue
        hosts = _own_hosts(nodes) if isinstance(nodes, str) else []
        hosts += [each[1] for each in settings if isinstance(each, list) and len(each) == 2]
        return [host for host in hosts if host and isinstance(host, str)]
    return []


def _query(address: Address, login: Credentials) -> list[Any]:
    """Return the replies to `_QUERIES`, with an exception for each refused query."""
    where: dict[str, Any] = {"host": address[0], "port": address[1]}
    if is_socket(address):
        where = {"unix_socket_path": address[0]}
    elif login.tls:
        where |= {"ssl": True, **login.of_redis_py()}
    where["username"], where["password"] = login.encoded()
    with redis.Redis(
        **where, protocol=2, driver_info=None, decode_responses=True, encoding_errors="replace",
        socket_timeout=TIMEOUT_S, socket_connect_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0),
    ) as client:  # fmt: skip
        client.response_callbacks.clear()
        pipeline = client.pipeline(transaction=False)
        for query in _QUERIES:
            pipeline.execute_command(*query)
        return list(pipeline.execute(raise_on_error=False))


def _own_hosts(nodes: str) -> list[str]:
    """Return the address and host name on a node's own line of CLUSTER NODES, which begins with
    `id ip:port@bus,hostname flags`."""
    for fields in map(str.split, nodes.splitlines()):
        if len(fields) > 2 and "myself" in fields[2].split(","):
            address, _, bus = fields[1].partition("@")
            return [address.rpartition(":")[0], *bus.split(",")[1:2]]
    return []
