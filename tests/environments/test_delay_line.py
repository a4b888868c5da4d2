"""Packets between two namespaces are delayed, throttled, repeated and reordered without netem."""

import json
import subprocess
import sys

import pytest

from harness.environments.network import firewall, shaping
from harness.environments.network.firewall import Endpoint
from harness.environments.network.shaping import Delay
from tests.support.environments.namespaces import N1, N2, NamespacePair, pair  # noqa: F401

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("namespaces")]
# Prints the sequence number and the latency of each datagram that arrives.
RECEIVER = """
import json, socket, sys, time
own = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
own.bind(("::", 7000))
own.settimeout(20)
print(flush=True)
got = []
try:
    while True:
        number, sent = own.recv(2000).split()
        got.append((int(number), time.monotonic() - float(sent)))
        own.settimeout(1.5)
except TimeoutError:
    print(json.dumps(got))
"""
SENDER = """
import socket, sys, time
own = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
for number in range(50):
    own.sendto(f"{number} {time.monotonic()}".encode().ljust(1000), (sys.argv[1], 7000))
"""


def send_through_line(pair: NamespacePair, delay: Delay, address: str = "10.9.0.2") -> list[list]:  # noqa: F811
    """Send 50 datagrams through the user-space substitute for netem.

    Return [sequence number, latency] for each datagram that arrives.
    """

    def python(which: int, *more: str) -> list[str]:
        return ["ip", "netns", "exec", pair.names[which], sys.executable, "-c", *more]

    before = pair.run(0, "ip rule; ip -6 rule; ip -o link | cut -d: -f2")
    assert pair.reaches(0, address) or pair.reaches(0, address)  # fills the neighbour cache
    pair.run(0, shaping.delay_line_script("harness_t", sys.executable, [delay]))
    try:
        with subprocess.Popen(python(1, RECEIVER), stdout=subprocess.PIPE) as receiver:
            receiver.stdout.readline()
            subprocess.run(python(0, SENDER, address), check=True)
            arrivals = json.loads(receiver.stdout.read())
    finally:
        counted = json.loads(
            pair.run(0, shaping.delay_line_script("harness_t", sys.executable, []))
        )
    assert counted[0] > 0
    assert pair.run(0, "ip rule; ip -6 rule; ip -o link | cut -d: -f2") == before
    return arrivals


@pytest.mark.parametrize("address", N2.addresses)
def test_delayed_packets_arrive_late_and_in_order(pair: NamespacePair, address: str) -> None:  # noqa: F811
    arrivals = send_through_line(pair, Delay(sink=N2, delay_ms=300, jitter_ms=100), address)
    assert [number for number, _ in arrivals] == list(range(50))
    assert min(latency for _, latency in arrivals) >= 0.2


def test_throttling_limits_the_bandwidth(pair: NamespacePair) -> None:  # noqa: F811
    arrivals = send_through_line(pair, Delay(sink=N2, bytes_per_s=50_000))
    assert len(arrivals) == 50
    assert arrivals[-1][1] >= 0.5


def test_garbling_duplicates_and_reorders_packets(pair: NamespacePair) -> None:  # noqa: F811
    numbers = [number for number, _ in send_through_line(pair, Delay(sink=N2, garbled=0.5))]
    assert set(numbers) == set(range(50))
    assert len(numbers) > 50
    assert list(dict.fromkeys(numbers)) != list(range(50))


def test_connections_of_a_process_are_distinguished_from_others_on_its_host() -> None:
    def line(near: int, far: int, state: str = "01", address: str = "0200090A") -> str:
        return f"0: 0100090A:{near:04X} {address}:{far:04X} {state} 0:0\n"

    listed = line(7000, 7101) + line(7001, 7100) + line(22, 50000) + line(7000, 7201)
    listed += line(7000, 7102, "06") + line(7000, 7103, address="0000000000000000FFFF00000200090A")
    own = Endpoint(addresses=N1.addresses, listens=(7000,), dials=(7001, 7099))
    other = Endpoint(addresses=("10.9.0.2",), listens=(7100,), dials=(7101, 7199))
    assert firewall.parse_connections(listed, own, other) == [
        (7000, 7101),
        (7001, 7100),
        (7000, 7103),
    ]
