"""Delays, throttles, repeats and reorders packets in user space, for kernels without netem.

    python3 delay_line.py NAME MARK LINES

It runs where the packets are sent, as root, with nothing but Python's own library. A rule routes
packets with the mark to a device of the name (TUN); a process reads them there, and sends them on
by a raw socket when they are due. LINES is JSON: a list of `Delay`s, empty to end the process, or
null to leave it as it is. The call prints the bytes of each line since it was given.

If the process dies its device and route go with it, and packets take their usual way. It ends when
the device is deleted, or is the last one of its namespace. A proxy for TCP was rejected: servers
would see its address, and it has no packets to repeat.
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

PROCESS = "harness-delay"  # its name in /proc/PID/comm
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
PACKETS_MAX = 10_000  # that wait; more are dropped, as by a router
BEHIND_S = 2.0  # how long a packet may wait for a throttled line
LATE_S = 0.02  # by up to so much a packet is overtaken
TCP = 6


class Line:
    """The packets to one process. `free_at`: when it has sent all. `due`: of the last packet."""

    def __init__(self, given: dict[str, Any]) -> None:
        self.given = given
        self.bytes = 0
        self.free_at = self.due = 0.0

    def takes(self, address: str, port: int | None) -> bool:
        sink = self.given["sink"]
        return address in sink["addresses"] and (not sink["listens"] or port in sink["listens"])

    def times(self, size: int, now: float, rng: random.Random) -> list[float]:
        """Return when a packet is sent on: never, once, or twice."""
        given = self.given
        if given["bytes_per_s"]:
            if self.free_at > now + BEHIND_S:
                return []
            now = self.free_at = max(now, self.free_at) + size / given["bytes_per_s"]
        delay_s = (given["delay_ms"] + rng.uniform(-1, 1) * given["jitter_ms"]) / 1000
        self.due = max(self.due, now + delay_s)
        if rng.random() >= given["garbled"]:
            self.bytes += 0 if given["garbled"] else size
            return [self.due]
        self.bytes += size
        late = self.due + rng.uniform(0, LATE_S)
        return rng.choice(([late], [self.due, late]))


def destination(packet: bytes) -> tuple[int, str, int | None]:
    """Return the family, the address and the port of TCP to which a packet goes."""
    if packet[0] >> 4 == 4:
        family, address, protocol, at = socket.AF_INET, packet[16:20], packet[9], packet[0] % 16 * 4
    else:
        family, address, protocol, at = socket.AF_INET6, packet[24:40], packet[6], 40
    port = int.from_bytes(packet[at + 2 : at + 4], "big") if protocol == TCP else None
    return family, socket.inet_ntop(family, address), port


class Delayer:
    """The device, and the packets that wait."""

    def __init__(self, name: str, mark: int) -> None:
        self.lines: list[Line] = []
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
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark + 1)  # not to come back
                for words in (f"route add default dev {name}", f"rule add fwmark {mark} pref 1"):
                    argv = ["ip", flag, *words.split(), "table", str(mark)]
                    subprocess.run(argv, check=words.startswith("route"), capture_output=True)
            except (OSError, subprocess.CalledProcessError):
                if family == socket.AF_INET:
                    raise

    def take(self) -> None:
        """Read what the device has. Raises `OSError` if it was deleted."""
        with contextlib.suppress(BlockingIOError):
            for _ in range(256):
                packet, now = os.read(self.device, 1 << 16), time.monotonic()
                _, address, port = destination(packet)
                line = next((each for each in self.lines if each.takes(address, port)), None)
                for due in [now] if line is None else line.times(len(packet), now, self._rng):
                    if len(self._waiting) < PACKETS_MAX:
                        heapq.heappush(self._waiting, (due, next(self._order), packet))

    def send(self, until: float) -> float:
        """Send what is due until then; return how long nothing more is, at most a second."""
        while self._waiting and self._waiting[0][0] <= until:
            packet = heapq.heappop(self._waiting)[2]
            family, address, _ = destination(packet)
            with contextlib.suppress(OSError):  # it is lost, as any packet may be
                self._raw[family].sendto(packet, socket.MSG_DONTWAIT, (address, 0))
        return min(1.0, self._waiting[0][0] - until) if self._waiting else 1.0


def serve(delayer: Delayer, listener: socket.socket) -> None:
    """Pass packets on, and take new lines, until there are none."""
    looked = time.monotonic()
    while True:
        watched = [delayer.device, listener.fileno()]
        ready = select.select(watched, [], [], delayer.send(time.monotonic()))[0]
        if delayer.device in ready:
            delayer.take()
        if listener.fileno() in ready and not answer(delayer, listener):
            return
        if time.monotonic() > looked + 1:
            looked = time.monotonic()
            if len(socket.if_nameindex()) <= 2:  # this one and the loopback
                return


def answer(delayer: Delayer, listener: socket.socket) -> bool:
    """Answer a call; return whether to go on."""
    with listener.accept()[0] as caller, caller.makefile("rw") as talk:
        peer = caller.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        if struct.unpack("3i", peer)[1] != os.geteuid():
            return True
        given = json.loads(talk.readline())
        counted = [line.bytes for line in delayer.lines]
        if given is not None:
            delayer.lines = [Line(each) for each in given]
            delayer.send(float("inf"))
        if given == []:
            delayer.take()
            delayer.send(float("inf"))
            listener.close()
            os.close(delayer.device)
        talk.write(json.dumps(counted) + "\n")
    return bool(given != [])


def start(name: str, mark: int) -> None:
    """Start the process, which outlives this one."""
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
            comm.write(PROCESS)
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
