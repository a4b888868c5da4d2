"""The control plane of an imitated service, and stubs of the provider's command-line tools."""

import contextlib
import os
import secrets
import shlex
import threading
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import CancelledError, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness.environments.ports import LOOPBACK, PortReservations
from tests.support.managed.engines import Reference, Valkey, ValkeyCluster
from tests.support.managed.gateway import Gateway

# Without cluster mode, clients get the primary endpoint, both endpoints, or the nodes' endpoints.
ENGINES = {
    "memorydb": Reference,
    "cluster": ValkeyCluster,
    "primary": Valkey,
    "reader": Valkey,
    "nodes": Valkey,
}
REFUSAL = "An error occurred (APICallRateForCustomerExceeded): the daily quota is used up"
# The stub accepts only these documented commands, so a misspelt option in the guide fails a test.
STUB = """#!/bin/sh
cd {folder} || exit
case "${{0##*/}} $*" in
"aws memorydb failover-shard --cluster-name my-cluster --shard-name 0001" | \\
"aws elasticache test-failover --replication-group-id my-cache --node-group-id 0001")
    echo "$*" >> requests
    [ ! -e refusal ] || {{ cat refusal >&2; exit 254; }}
    mkdir busy 2> /dev/null || {{ echo 'An error occurred (InvalidClusterState)' >&2; exit 254; }}
    echo '{{"Status": "available"}}' ;;
"aws secretsmanager get-secret-value --secret-id my-secret --query SecretString --output text" | \\
"developer-toolkit-elasticache generate_iam_auth_token --replication-group-id my-cache \\
--user-id harness")
    cat token ;;
*) echo "unknown command: $*" >&2; exit 252 ;;
esac
"""


@dataclass(frozen=True)
class Failover:
    """The provider's response to each request for a failover.

    Attributes:
        kind: `crash`, `planned` (the old primary becomes the replica), `never` or `refused`.
        delay_s: The time until the provider acts.
        loss_s: The time for which the primary then acknowledges writes that the crash loses.
        replacement_s: The time from the promotion until the crashed node is replaced.
    """

    kind: str = "crash"
    delay_s: float = 1
    loss_s: float = 0
    replacement_s: float = 701


class Service:
    """A running imitation, with the ground truth to which tests compare a run's results.

    Attributes:
        addresses: The endpoints to pass to --nodes.
        variables: Environment variables that select the stubs and trust the certificate.
        tokens: Every token so far. The current token expires when a failover begins.
        promotions: The number of completed failovers.
        lost: The elements of sets and lists that failovers lost, acknowledged or not.
    """

    def __init__(
        self, folder: Path, kind: str, engine: Valkey, gateway: Gateway, ports: PortReservations
    ) -> None:
        self._folder, self._engine, self._gateway = folder, engine, gateway
        self._main, self._reader = ports.take(), ports.take()
        public = {
            "reader": [self._main, self._reader],
            "nodes": [engine.primary.public_port, engine.replica.public_port],
        }
        self.addresses = [f"{LOOPBACK}:{port}" for port in public.get(kind, [self._main])]
        self.variables = {
            "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}",
            "SSL_CERT_FILE": str(gateway.certificate),
        }
        self.tokens: list[str] = []
        self.promotions = 0
        self.lost: set[int] = set()
        self.stopped = threading.Event()
        for name in ("aws", "developer-toolkit-elasticache"):
            (folder / name).write_text(STUB.format(folder=shlex.quote(str(folder))))
            (folder / name).chmod(0o755)
        (folder / "requests").touch()
        self._expire_token()
        self._publish_endpoints()

    @property
    def requests(self) -> int:
        """The number of requests for a failover, including refused requests."""
        return len((self._folder / "requests").read_text().splitlines())

    def serve_requests(self, failover: Failover) -> None:
        """Execute the requests that the stub accepts, until `stopped` is set."""
        with contextlib.suppress(CancelledError):
            while failover.kind != "never":
                self._wait_for((self._folder / "busy").exists)
                self._sleep(failover.delay_s)
                self._fail_over(failover)
                (self._folder / "busy").rmdir()

    def _fail_over(self, failover: Failover) -> None:
        engine = self._engine
        old, new = engine.primary, engine.replica
        self._expire_token()
        if failover.kind == "planned":
            engine.switch_roles()
        else:
            self._crash_primary(failover.loss_s)
        new.until_primary()
        engine.primary, engine.replica = new, old
        self.promotions += 1
        self._publish_endpoints()
        if failover.kind == "crash":
            self._sleep(failover.replacement_s)
            engine.add_replica()
            self._publish_endpoints()

    def _crash_primary(self, loss_s: float) -> None:
        engine, old = self._engine, self._engine.primary
        if loss_s:
            # Writes precede and follow the pause, so a busy machine cannot shorten the loss.
            engine.stop_replication()
            self._wait_for_writes()
            self._sleep(loss_s)
            self._wait_for_writes()
        self._gateway.route(self._main)
        self._gateway.route(old.public_port)
        self._gateway.disconnect(old)
        written = old.elements() if loss_s else set()
        if not loss_s:
            engine.drain()
        old.kill()
        engine.promote()
        if loss_s:
            self.lost |= written - engine.replica.elements()

    def _publish_endpoints(self) -> None:
        primary, replica = self._engine.primary, self._engine.replica
        reader = replica if replica.process else primary
        self._gateway.route(self._main, primary)
        self._gateway.route(self._reader, reader)
        for node in (primary, reader):
            self._gateway.route(node.public_port, node)

    def _expire_token(self) -> None:
        token = (
            f"my-cache/?Action=connect&X-Amz-Credential=example%2F{secrets.token_hex(400)}"
            f"&X-Amz-Signature={secrets.token_hex(32)}"
        )
        self.tokens.append(token)
        (self._folder / "next-token").write_text(f"{token}\n")
        (self._folder / "next-token").replace(self._folder / "token")
        self._gateway.token = token

    def _wait_for_writes(self) -> None:
        count = self._gateway.writes + 3
        self._wait_for(lambda: self._gateway.writes >= count)

    def _wait_for(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._sleep(0.02)

    def _sleep(self, seconds: float) -> None:
        if self.stopped.wait(seconds):
            raise CancelledError


@contextlib.contextmanager
def managed_service(
    folder: Path, kind: str, failover: Failover, without: Collection[str] = ()
) -> Iterator[Service]:
    """Run an imitation in a new folder. `kind` is a key of ENGINES; `Gateway` takes `without`."""
    folder.mkdir()
    if failover.kind == "refused":
        (folder / "refusal").write_text(f"\n{REFUSAL}\n")
    with (
        contextlib.closing(PortReservations()) as ports,
        contextlib.closing(ENGINES[kind](folder, ports)) as engine,
        contextlib.closing(Gateway(folder, [engine.primary, engine.replica], without)) as gateway,
        ThreadPoolExecutor(1) as pool,
    ):
        engine.start()
        service = Service(folder, kind, engine, gateway, ports)
        control_plane = pool.submit(service.serve_requests, failover)
        try:
            yield service
        finally:
            service.stopped.set()
            control_plane.result()
