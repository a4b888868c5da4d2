"""A redis-py client that is configured for production: timeouts, back-off and failover handling."""

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

from redis import Redis, RedisCluster
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.exceptions import RedisClusterException, RedisError
from redis.retry import Retry
from redis.sentinel import Sentinel

TIMEOUT_S: Final = 1.0
FIRST_BACKOFF_S: Final = 0.05
MAX_BACKOFF_S: Final = 1.0
GIVE_UP_AFTER_S: Final = 60.0
SENTINEL_POLL_INTERVAL_S: Final = 0.5
ERRORS: Final = (RedisError, RedisClusterException)

Request = Callable[[Any], Any]  # takes a redis-py client


def backoff_delays() -> Iterator[float]:
    delay = FIRST_BACKOFF_S
    while True:
        yield delay
        delay = min(2 * delay, MAX_BACKOFF_S)


class Database:
    """A connection pool for the database in the environment variables. Threads may share it."""

    def __init__(self, timeout_s: float = TIMEOUT_S) -> None:
        self._timeout_s = timeout_s
        self._client: Any = None
        self._lock = threading.Lock()
        self._closed = threading.Event()

    def call_once(self, request: Request) -> Any:
        """Send a request without retrying it. Raises one of `ERRORS`."""
        try:
            return request(self._connected())
        except ERRORS:
            # After a failover, the other pooled connections are dead too, or lead to a replica.
            self._disconnect_idle()
            raise

    def call(self, request: Request) -> Any:
        """Send a request that is safe to repeat, and retry it until it succeeds."""
        deadline, delays = time.monotonic() + GIVE_UP_AFTER_S, backoff_delays()
        while True:
            try:
                return self.call_once(request)
            except ERRORS:
                if time.monotonic() > deadline:
                    raise
                time.sleep(next(delays))

    def try_call(self, request: Request) -> Any:
        """Send a request once, and return None if it fails."""
        with suppress(*ERRORS):
            return self.call_once(request)
        return None

    def close(self) -> None:
        self._closed.set()
        if self._client is not None:
            self._disconnect_idle()
            self._client.close()

    def _connected(self) -> Any:
        with self._lock:
            if self._client is None:
                self._client = self._connect()
            return self._client

    def _connect(self) -> Redis | RedisCluster:
        options = {
            "socket_timeout": self._timeout_s,
            "socket_connect_timeout": TIMEOUT_S,
            "retry": Retry(NoBackoff(), 0),  # only the caller knows whether a retry is safe
            "decode_responses": True,
        }
        for_sentinels = options | {"socket_timeout": TIMEOUT_S}
        if "REDIS_SENTINELS" in os.environ:
            sentinels = Sentinel(_addresses("REDIS_SENTINELS"), 0, for_sentinels, **options)
            name = os.environ["REDIS_SENTINEL_MASTER"]
            arguments = sentinels, name, options
            threading.Thread(target=self._follow, args=arguments, daemon=True).start()
            return sentinels.master_for(name)
        if "REDIS_CLUSTER_NODES" in os.environ:
            nodes = [ClusterNode(*each) for each in _addresses("REDIS_CLUSTER_NODES")]
            return RedisCluster(startup_nodes=nodes, **options)
        return Redis.from_url(os.environ["REDIS_URL"], **options)

    def _follow(self, sentinels: Sentinel, name: str, options: dict[str, Any]) -> None:
        """Leave a replaced primary. redis-py alone stays until that primary returns an error."""
        known = None
        while not self._closed.wait(SENTINEL_POLL_INTERVAL_S):
            reports = []
            for sentinel in sentinels.sentinels:
                with suppress(*ERRORS):
                    reports.append(sentinel.sentinel_master(name))
            if reports:
                # A partitioned Sentinel still reports the old primary, with an older epoch.
                newest = max(reports, key=lambda report: report["config-epoch"])
                if (primary := (newest["ip"], newest["port"])) != known:
                    # A new pool also replaces the connections that are never idle.
                    known, self._client = primary, Redis(*primary, **options)

    def _disconnect_idle(self) -> None:
        if isinstance(self._client, Redis):  # RedisCluster manages its own pools
            self._client.connection_pool.disconnect(inuse_connections=False)


def _addresses(variable: str) -> list[tuple[str, int]]:
    pairs = [each.rsplit(":", 1) for each in os.environ[variable].split(",")]
    return [(host, int(port)) for host, port in pairs]
