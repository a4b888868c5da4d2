"""Creates the shop's Redis client from environment variables."""

import os
from collections.abc import Mapping

from redis import Redis, RedisCluster
from redis.cluster import ClusterNode
from redis.sentinel import Sentinel

TIMEOUT_S = 1.0


def connect(environ: Mapping[str, str] = os.environ) -> Redis | RedisCluster:
    """Return a standalone, Sentinel or Cluster client, depending on the environment variables."""
    tls = environ["REDIS_URL"].startswith("rediss:")
    options = {"decode_responses": True, "socket_timeout": TIMEOUT_S, "ssl": tls}
    password = environ.get("REDIS_PASSWORD")
    if "REDIS_SENTINELS" in environ:
        sentinels = Sentinel(
            _addresses(environ["REDIS_SENTINELS"]),
            sentinel_kwargs={"password": password, "socket_timeout": TIMEOUT_S, "ssl": tls},
            password=password,
            **options,
        )
        return sentinels.master_for(environ["REDIS_SENTINEL_MASTER"])
    if "REDIS_CLUSTER_NODES" in environ:
        nodes = [ClusterNode(*each) for each in _addresses(environ["REDIS_CLUSTER_NODES"])]
        return RedisCluster(startup_nodes=nodes, password=password, **options)
    del options["ssl"]  # the URL's scheme selects TLS
    return Redis.from_url(environ["REDIS_URL"], **options)


def _addresses(text: str) -> list[tuple[str, int]]:
    pairs = [each.rsplit(":", 1) for each in text.split(",")]
    return [(host, int(port)) for host, port in pairs]
