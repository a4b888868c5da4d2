"""A running database with faults, for the user's own tests.

with Database(Spec(target="redis"), folder) as database:
    client = redis.Redis.from_url(database.url)
    with database.fault("partition-primary"):
        client.set("a", 1)

The database runs in a `daemon` process, because the tests may have imported their own package
`targets`, which would hide ours.
"""

import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any

from harness.errors import EnvironmentFailed, UsageError
from harness.host import Address
from harness.plugins.applications.background.launcher import Daemon, LaunchRequest, request
from harness.spec import Spec

_DAEMON_EXITED_MESSAGE = "the process that manages the database has exited"


class Database:
    """A database that runs until the `with` block ends, and into which faults can be injected.

    Its methods can be called from any thread, and raise `HarnessError` on failure.
    """

    def __init__(self, spec: Spec, folder: Path, *, password: str | None = None) -> None:
        """Prepare a database, which starts when the `with` block is entered.

        Args:
            spec: Only its target, environment, nodes, binary, options and config files are used.
            folder: The folder for logs and data.
            password: The password of the servers.
        """
        self._nodes: Sequence[str] = ()
        self._api: tuple[str, str] | None = None  # URL and token, while the database runs
        self._daemon = Daemon(
            LaunchRequest(name=None, spec=spec, folder=str(folder.absolute()), password=password)
        )
        self._await_step()  # the daemon validates the spec

    def __enter__(self) -> Database:
        self._daemon.send("start")
        url, token, self._nodes = self._await_step()
        self._api = url, token
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._api = None
        code = self._daemon.close()
        if code and error is None:
            raise EnvironmentFailed(
                "the database did not shut down cleanly: the process that manages it exited with "
                f"code {code}"
            )

    def _await_step(self) -> Any:
        """Return the result of the database process's next startup step.

        Stop that process if the step fails or is interrupted.
        """
        try:
            result = self._daemon.receive()
            if result is None:
                raise EnvironmentFailed(_DAEMON_EXITED_MESSAGE)
        except BaseException:
            self._daemon.close()
            raise
        return result

    def _request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        api = self._api
        if api is None:
            raise EnvironmentFailed(
                _DAEMON_EXITED_MESSAGE if self._nodes else "the database has not been started"
            )
        try:
            return request(*api, method, path, body)
        except ConnectionError as e:
            raise EnvironmentFailed(_DAEMON_EXITED_MESSAGE) from e

    @property
    def nodes(self) -> Sequence[str]:
        """The names of the nodes, such as n1."""
        return self._nodes

    def primary(self, shard: str = "s1") -> str | None:
        """Return the primary of a shard that clients are routed to; None if none is known."""
        found: str | None = self._request("GET", "/routing")["primaries"].get(shard)
        return found

    def address(self, node: str) -> Address:
        """Return a node's client address. Partitions also affect connections to this address."""
        addresses = self._request("GET", "/routing")["addresses"]
        if node not in addresses:
            raise UsageError(f"unknown node {node!r}; available: {', '.join(addresses)}")
        host, port = addresses[node]
        return host, port

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables of `harness up --export`, such as REDIS_URL and HARNESS_URL."""
        variables = self._request("GET", "/")["variables"]
        assert self._api is not None
        return {**variables, "HARNESS_URL": self._api[0], "HARNESS_TOKEN": self._api[1]}

    @property
    def url(self) -> str:
        """The value of REDIS_URL, which follows the primary as in `harness run --application`.

        With Sentinel or Cluster, it is the address of a current primary.
        """
        url = self.variables.get("REDIS_URL")
        if url is None:
            raise UsageError("only a Redis-compatible target has a URL; use address(node)")
        return url

    def heal(self) -> None:
        """Heal all active faults, including those injected over HTTP, and wait for all nodes."""
        self._request("DELETE", "/faults")

    def reset_dead_connections(self) -> None:
        """Reset the connections that `half-open` has left dead, which `heal` does not do."""
        self._request("DELETE", "/dead-connections")

    @contextmanager
    def fault(self, name: str, **arguments: Any) -> Iterator[dict[str, Any]]:
        """Inject a fault, and heal it at the end of the `with` block.

        `arguments` are those of the fault (see docs/reference/faults.md); omitted ones are chosen
        at random. Yields a description of the injected fault, to which healing adds `effect`.
        Raises `UsageError` if the fault is unsupported, currently impossible, or given invalid
        arguments. Warns if a `command` fault has matched nothing.
        """
        fault = self._request("POST", "/faults", {**arguments, "fault": name})
        try:
            yield fault["did"]
        finally:
            (healed,) = self._request("DELETE", f"/faults/{fault['number']}?healed=ok")
            fault["did"]["effect"] = healed["effect"]
            if "warning" in healed:
                # Level 3 is the caller's `with` statement, above contextlib.
                warnings.warn(f"{name}: {healed['warning']}", stacklevel=3)
