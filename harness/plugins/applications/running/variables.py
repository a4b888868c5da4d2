"""The environment variables through which an application finds the database."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final
from urllib.parse import quote

from harness.db import Database, MovesSlots
from harness.environments.protocol import PRIMARY, ServesApplications
from harness.errors import UsageError
from harness.host import Address
from harness.plugins.applications.proxy import BUNDLE, CA
from harness.plugins.applications.running.endpoint import leads_to
from harness.redis.client import Credentials
from harness.redis.database import RedisDatabase

# Variables that point to a database, or to the fault API of `harness up`.
DATABASE_VARIABLES: Final = frozenset(
    {
        "REDIS_URL",
        "REDIS_HOST",
        "REDIS_PORT",
        "REDIS_USERNAME",
        "REDIS_PASSWORD",
        "REDIS_SENTINELS",
        "REDIS_SENTINEL_MASTER",
        "REDIS_CLUSTER_NODES",
        "REDIS_TLS_CA",
        "HARNESS_URL",
        "HARNESS_TOKEN",
    }
)
# Variables that make OpenSSL and Node.js trust a CA.
CA_VARIABLES: Final = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS")


def users_environment() -> dict[str, str]:
    """Return the user's environment without the variables that point to another database.

    Such variables remain in a shell after `harness up --export`. The user's own CA settings are
    retained.
    """
    ca = os.environ.get("REDIS_TLS_CA")
    bundle = str(Path(ca).parent / BUNDLE) if ca else None
    return {
        name: value
        for name, value in os.environ.items()
        if name not in DATABASE_VARIABLES and not (name in CA_VARIABLES and value == bundle)
    }


def variables(
    env: ServesApplications, target: Database, asked: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Return the environment variables for an application, based on the current topology.

    Args:
        env: The environment that provides the public addresses.
        target: The database.
        asked: Additional variables from the user. Their values may contain placeholders, as in
            `redis://{host}:{port}/1`.

    Raises:
        UsageError: A placeholder is invalid.
    """
    # A target with restricted users has separate logins for applications and for the harness.
    # A target may have a login for applications that differs from that of the harness.
    credentials = getattr(target, "application_login", None) or target.options.credentials
    credentials = replace(credentials, password=credentials.current_password)
    topology = target.topology()
    nodes = [node for shard in topology.shards for node in shard.nodes]
    first = next(iter(topology.primaries), nodes[0])
    host, port = env.public_address(PRIMARY if leads_to(env, target, first) else first)
    values = {
        "REDIS_URL": _redis_url((host, port), credentials, tls=env.trusted is not None),
        "REDIS_HOST": host,
        "REDIS_PORT": str(port),
    }
    if credentials.username:
        values["REDIS_USERNAME"] = credentials.username
    if credentials.password:
        values["REDIS_PASSWORD"] = credentials.password
    if sentinels := target.features.sentinels:
        # The first Sentinel shares the first primary's host. Most clients ask the Sentinels in
        # order, and would never learn of a failover from one that is isolated with the primary.
        values["REDIS_SENTINELS"] = _address_list(env, [*sentinels[1:], sentinels[0]])
        values["REDIS_SENTINEL_MASTER"] = (
            target.watched_as if isinstance(target, RedisDatabase) else ""
        )
    elif isinstance(target, MovesSlots):
        values["REDIS_CLUSTER_NODES"] = _address_list(env, nodes)
    if env.trusted is not None:
        ca, bundle = str(env.trusted / CA), str(env.trusted / BUNDLE)
        values |= {"REDIS_TLS_CA": ca, **dict.fromkeys(CA_VARIABLES, bundle)}
    return values | {
        name: _expand_placeholders(name, text, values) for name, text in (asked or {}).items()
    }


def _redis_url(address: Address, credentials: Credentials, *, tls: bool) -> str:
    host, port = address
    login = quote(os.fsencode(credentials.username or ""), safe="")
    # Name the user `default` explicitly, because redis-cli would treat an empty user name as a real
    # name.
    if credentials.password:
        login = (login or "default") + ":" + quote(os.fsencode(credentials.password), safe="")
    scheme = "rediss" if tls else "redis"
    return f"{scheme}://{login}{'@' if login else ''}{host}:{port}"


def _address_list(env: ServesApplications, processes: Sequence[str]) -> str:
    return ",".join("{}:{}".format(*env.public_address(process)) for process in processes)


def _expand_placeholders(name: str, text: str, values: Mapping[str, str]) -> str:
    """Expand the placeholders in a user-defined variable. Raises `UsageError`."""
    placeholders = {each.removeprefix("REDIS_").lower(): value for each, value in values.items()}
    try:
        return text.format_map(placeholders)
    except (KeyError, ValueError, IndexError, AttributeError) as e:
        available = ", ".join(f"{{{each}}}" for each in placeholders)
        raise UsageError(
            f"--application-variable {name}: invalid placeholder; available placeholders: "
            f"{available}; for a literal brace, as in JSON, write {{{{ or }}}}"
        ) from e
