"""Delays, throttles, duplicates and reorders packets in user space, for kernels without netem.

    python3 delay_line.py NAME MARK LINES

The script runs as root on the sending host and uses only the standard library. A routing rule sends
packets that carry MARK to the TUN device NAME. A background process reads them there, and sends
them through a raw socket when they are due. LINES is JSON: a list of `shaping.Delay` settings, one
per destination, an empty list to stop the process, or null to change nothing. The script prints the
bytes that each delay has handled since it was configured.

If the process dies, its device and route disappear and packets take their normal route. The process
exits when its device is deleted, or when no other device except loopback is left. A TCP proxy would
not work here: servers would see the proxy's address, and a proxy has no packets to duplicate.
"""

from __future__ import annotations

import contextlib
import fcntl
import heapq
import itertools
import json
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time
from typing import Any

PROCESS_NAME = "harness-delay"  # the background process's name in /proc/PID/comm
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
MAX_QUEUED_PACKETS = 10_000  # further packets are dropped, as by a router
MAX_BACKLOG_S = 2.0  # the longest that a packet waits under a bandwidth limit
MAX_REORDER_S = 0.02  # the maximum extra delay of a reordered packet
TCP = 6


class DelayLine:
    """The delay settings and state for the packets to one process.

    Attributes:
        settings: The fields of a `shaping.Delay`.
        bytes: The bytes delayed so far; if packets are reordered, only the affected packets count.
        free_at: When the packets that wait under the bandwidth limit will all have been sent.
        due: When the last packet is due.
    """

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.bytes = 0
        self.free_at = self.due = 0.0

    def matches(self, address: str, port: int | None) -> bool:
        sink = self.settings["sink"]
        return address in sink["addresses"] and (not sink["listens"] or port in sink["listens"])

    def send_times(self, size: int, now: float, rng: random.Random) -> list[float]:
        """Return the times at which to send a packet: none to drop it, two to duplicate it."""
        settings = self.settings
        if settings["bytes_per_s"]:
            if self.free_at > now + MAX_BACKLOG_S:
                return []
            now = self.free_at = max(now, self.free_at) + size / settings["bytes_per_s"]
        delay_s = (settings["delay_ms"] + rng.uniform(-1, 1) * settings["jitter_ms"]) / 1000
        # jitter alone must not reorder packets
        self.due = max(self.due, now + delay_s)
        if rng.random() >= settings["garbled"]:
            self.bytes += 0 if settings["garbled"] else size
            return [self.due]
        self.bytes += size
        late = self.due + rng.uniform(0, MAX_REORDER_S)
        return rng.choice(([late], [self.due, late]))


def destination(packet: bytes) -> tuple[int, str, int | None]:
    """Return a packet's address family, destination address and TCP port."""
    if packet[0] >> 4 == 4:
        family, address, protocol, header_bytes = (
            socket.AF_INET,
            packet[16:20],
            packet[9],
            packet[0] % 16 * 4,
        )
    else:
        family, address, protocol, header_bytes = socket.AF_INET6, packet[24:40], packet[6], 40
    port = (
        int.from_bytes(packet[header_bytes + 2 : header_bytes + 4], "big")
        if protocol == TCP
        else None
    )
    return family, socket.inet_ntop(family, address), port


class Delayer:
    """The TUN device and the queue of delayed packets."""

    def __init__(self, name: str, mark: int) -> None:
        self.lines: list[DelayLine] = []
        self._waiting: list[tuple[float, int, bytes]] = []
        self._order = itertools.count()
        self._rng = random.Random(name)
        self._raw: dict[int, socket.socket] = {}
        self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(
            self.device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TUN_WITHOUT_HEADER)
        )
        subprocess.run(["ip", "link", "set", name, "txqueuelen", "10000", "up"], check=True)
        for family, flag in ((socket.AF_INET, "-4"), (socket.AF_INET6, "-6")):
            try:
                raw = self._raw[family] = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW)
                # A different mark keeps resent packets from being routed to the device again.
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark + 1)
                for command in (f"route add default dev {name}", f"rule add fwmark {mark} pref 1"):
                    argv = ["ip", flag, *command.split(), "table", str(mark)]
                    subprocess.run(argv, check=command.startswith("route"), capture_output=True)
            except (OSError, subprocess.CalledProcessError):
                if family == socket.AF_INET:
                    raise

    def receive_packets(self) -> None:
        """Queue the packets that the device has received. Raises `OSError` if it was deleted."""
        with contextlib.suppress(BlockingIOError):
            for _ in range(256):
                packet, now = os.read(self.device, 1 << 16), time.monotonic()
                _, address, port = destination(packet)
                line = next((each for each in self.lines if each.matches(address, port)), None)
                for due in [now] if line is None else line.send_times(len(packet), now, self._rng):
                    if len(self._waiting) < MAX_QUEUED_PACKETS:
                        heapq.heappush(self._waiting, (due, next(self._order), packet))

    def send(self, until: float) -> float:
        """Send the packets due by `until`. Return the time until the next one, at most a second."""
        while self._waiting and self._waiting[0][0] <= until:
            packet = heapq.heappop(self._waiting)[2]
            family, address, _ = destination(packet)
            with contextlib.suppress(OSError):  # counts as packet loss
                self._raw[family].sendto(packet, socket.MSG_DONTWAIT, (address, 0))
        return min(1.0, self._waiting[0][0] - until) if self._waiting else 1.0


def serve(delayer: Delayer, listener: socket.socket) -> None:
    """Forward packets and accept new settings, until the settings no longer delay any packets."""
    last_check = time.monotonic()
    while True:
        watched = [delayer.device, listener.fileno()]
        ready = select.select(watched, [], [], delayer.send(time.monotonic()))[0]
        if delayer.device in ready:
            delayer.receive_packets()
        if listener.fileno() in ready and not handle_request(delayer, listener):
            return
        if time.monotonic() > last_check + 1:
            last_check = time.monotonic()
            if len(socket.if_nameindex()) <= 2:  # only the TUN device and loopback are left
                return


def handle_request(delayer: Delayer, listener: socket.socket) -> bool:
    """Handle one request on the control socket. Return whether to keep running."""
    with listener.accept()[0] as caller, caller.makefile("rw") as stream:
        # An abstract socket has no file permissions, so accept requests only from the same user.
        peer = caller.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        if struct.unpack("3i", peer)[1] != os.geteuid():
            return True
        settings = json.loads(stream.readline())
        counted = [line.bytes for line in delayer.lines]
        if settings is not None:
            delayer.lines = [DelayLine(each) for each in settings]
            delayer.send(float("inf"))
        if settings == []:
            delayer.receive_packets()
            delayer.send(float("inf"))
            listener.close()
            os.close(delayer.device)
        stream.write(json.dumps(counted) + "\n")
    return bool(settings != [])


def start(name: str, mark: int) -> None:
    """Fork the background process, which outlives this script."""
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(f"\0{name}")
    listener.listen()
    delayer = Delayer(name, mark)
    if os.fork():
        listener.close()
        return
    try:
        os.setsid()
        os.chdir("/")
        for descriptor in range(3):
            os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
        with open("/proc/self/comm", "w") as comm:
            comm.write(PROCESS_NAME)
        serve(delayer, listener)
    finally:
        os._exit(0)


def main(name: str, mark: str, lines: str) -> str:
    with socket.socket(socket.AF_UNIX) as caller:
        if caller.connect_ex(f"\0{name}"):
            if not json.loads(lines):
                return "[]"
            start(name, int(mark))
            caller.connect(f"\0{name}")
        caller.sendall(lines.encode() + b"\n")
        return caller.makefile().readline().strip()


if __name__ == "__main__":
    try:
        print(main(*sys.argv[1:]))
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot delay packets: {error}")
