"""The addresses at which this machine reaches pods: their own, or those of port-forwards."""

from __future__ import annotations

import contextlib
import json
import multiprocessing
import socket
import subprocess
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final, NamedTuple

from harness.environments.kubernetes.api import Selection
from harness.environments.kubernetes.tracker import FOREVER, Outage, Slot
from harness.environments.ports import LOOPBACK
from harness.errors import Unreachable
from harness.host import Address
from harness.inputs.search_path import python_command

if TYPE_CHECKING:
    from harness.environments.kubernetes.login import Login

EXITED: Final = "the process that serves the port-forwards exited"
PROBE_TIMEOUT_S: Final = 1.0
RECONNECT_NS: Final = 10**9  # a broken port-forward affects its clients until they reconnect


class PodPort(NamedTuple):
    slot: Slot
    port: int


def are_routable(slots: Sequence[Slot], port: int | None) -> bool:
    """Return whether every pod with a known port accepts a connection at its own address."""
    ports = [PodPort(slot, each) for slot in slots for each in {port, *slot.pod.ports} if each]
    if not ports:
        return False

    def accepts(slot: Slot, port: int) -> Slot | None:
        with contextlib.suppress(OSError):
            socket.create_connection((slot.ips[0], port), PROBE_TIMEOUT_S).close()
            return slot
        return None

    with ThreadPoolExecutor(len(ports)) as pool:
        return set(pool.map(lambda each: accepts(*each), ports)) >= {slot for slot, _ in ports}


class DirectAccess:
    """Reaches pods at their own addresses.

    Attributes:
        outages: The intervals in which the access, and not the server, failed.
    """

    description = "directly"

    def __init__(self) -> None:
        self.outages: list[Outage] = []
        self._refusing: dict[PodPort, socket.socket] = {}

    def address(self, slot: Slot, port: int) -> Address:
        if slot.ips:
            return slot.ips[0], port
        # A closed port stands in for a deleted pod, whose address may pass to an unselected pod.
        if (key := PodPort(slot, port)) not in self._refusing:
            self._refusing[key] = socket.socket()
            self._refusing[key].bind((LOOPBACK, 0))
        return LOOPBACK, self._refusing[key].getsockname()[1]

    def update(self) -> None:
        """Follow a change of the pods."""

    def close(self) -> None:
        while self._refusing:
            self._refusing.popitem()[1].close()


class ForwardedAccess(DirectAccess):
    """Reaches pods through local ports, which stay the same when a pod is replaced."""

    description = "through port-forwards"

    def __init__(self, selection: Selection, login: Login, origin_ns: int) -> None:
        """`origin_ns` is the environment's time zero, on the monotonic clock."""
        super().__init__()
        self._origin_ns = origin_ns
        self._is_closed = False
        self._ports: list[PodPort] = []  # the index is the forwarder's id
        self._local_ports: dict[PodPort, int] = {}
        self._destinations: dict[int, str | None] = {}
        self._opened: SimpleQueue[int] = SimpleQueue()  # 0 if the process has exited
        self._lock = threading.Lock()
        own_end, child_end = multiprocessing.Pipe()
        with child_end:
            pipe = child_end.fileno()
            self._process = subprocess.Popen(
                python_command("harness.environments.kubernetes.forwarder", str(pipe), *selection),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                bufsize=0,
                start_new_session=True,  # the clean-up after Ctrl-C needs the port-forwards
                pass_fds=[pipe],
            )
        threading.Thread(target=login.serve, args=[own_end], daemon=True).start()
        threading.Thread(target=self._read_output, daemon=True).start()

    def _now(self) -> int:
        return time.monotonic_ns() - self._origin_ns

    def address(self, slot: Slot, port: int) -> Address:
        with self._lock:
            if (key := PodPort(slot, port)) not in self._local_ports:
                self._ports.append(key)
                self.update()
                if not (number := self._opened.get()):
                    self._opened.put(0)
                    raise Unreachable(EXITED)
                self._local_ports[key] = number
            return LOOPBACK, self._local_ports[key]

    def update(self) -> None:
        assert self._process.stdin is not None
        for index, (slot, port) in enumerate(self._ports):
            pod = slot.pod.name if slot.runs(port) else None
            if self._destinations.get(index, "") != pod:
                self._destinations[index] = pod
                with contextlib.suppress(BrokenPipeError):  # `_read_output` reports the exit
                    self._process.stdin.write(json.dumps([index, pod, port]).encode() + b"\n")

    def _read_output(self) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as lines:
            for message in map(json.loads, lines):
                if isinstance(message, int):
                    self._opened.put(message)
                else:
                    self._record_outage(*message)
        if not self._is_closed:
            self.outages.append(Outage(self._now(), FOREVER, EXITED))
        self._opened.put(0)

    def _record_outage(self, index: int, pod: str | None, waited_s: float, why: str) -> None:
        (slot, port), now = self._ports[index], self._now()
        if pod != slot.pod.name or slot.pod.is_deleted or not slot.runs(port):
            return  # a port-forward ends with its pod
        since, until = now - round(waited_s * 1e9), now + RECONNECT_NS
        if self.outages and since <= (last := self.outages[-1]).until:
            last.since, last.until = min(since, last.since), until
        else:
            why = f"the port-forward to {slot.pod.name} failed ({why})"
            self.outages.append(Outage(since, until, why))

    def close(self) -> None:
        assert self._process.stdin is not None
        self._is_closed = True
        self._process.stdin.close()
        self._process.kill()
        self._process.wait()
