"""The generated nftables and tc rules: their text, and their effect in the kernel."""

import asyncio
import re
from pathlib import Path

import pytest

from harness.environments.network import firewall, shaping
from harness.environments.network.firewall import Endpoint, Rule
from harness.environments.shell import LocalShell
from harness.errors import EnvironmentFailed
from tests.support.environments.namespaces import N1, N2, NamespacePair
from tests.support.environments.namespaces import pair as pair

# Two processes that share their host's address and connect from their own port ranges, and a server
# that connects from any port.
AZ1 = Endpoint(addresses=("10.9.0.1",), listens=(7000,), dials=(7001, 7099))
AZ2 = Endpoint(addresses=("10.9.0.2",), listens=(7100,), dials=(7101, 7199))
REDIS = Endpoint(addresses=("10.9.0.2",), listens=(6379,))


def rule_conditions(source: Endpoint, sink: Endpoint) -> list[str]:
    """Return the match expressions of the rules that drop traffic from `source` to `sink`."""
    text = firewall.ruleset("t", [Rule(source=source, sink=sink, counter="c0")], ["c0"])
    return [
        line.removeprefix("add rule inet t input ").removesuffix(" counter name c0 drop")
        for line in text.splitlines()
        if line.startswith("add rule")
    ]


def test_exclusive_address_is_fully_blocked_in_ipv4_and_ipv6() -> None:
    assert rule_conditions(N1, N2) == ["ip saddr 10.9.0.1"]
    assert rule_conditions(N2, N1) == ["ip saddr 10.9.0.2", "ip6 saddr fd09::2"]


def test_processes_that_share_an_address_are_matched_by_ports_in_both_directions() -> None:
    assert rule_conditions(AZ1, AZ2) == [
        "ip saddr 10.9.0.1 tcp dport { 7100 } tcp sport 7001-7099",
        "ip saddr 10.9.0.1 tcp sport { 7000 } tcp dport 7101-7199",
    ]
    assert rule_conditions(AZ1, REDIS)[1] == "ip saddr 10.9.0.1 tcp sport { 7000 }"


def test_table_names_are_identifiers() -> None:
    assert firewall.table_name("a-b.c") == "harness_a_b_c"


def drop_script(source: Endpoint, sink: Endpoint, lost: int = 1000) -> str:
    """Return a script that drops `lost` per mille of the packets from `source` to `sink`."""
    rule = Rule(source=source, sink=sink, counter="c0", lost=lost)
    return f"nft -f - <<'R'\n{firewall.ruleset('harness_t', [rule], ['c0'])}R\n"


N1_DUAL_STACK = Endpoint(addresses=("10.9.0.1", "fd09::1"))


@pytest.mark.real
def test_a_partition_drops_and_counts_packets_and_preserves_foreign_rules(
    pair: NamespacePair,
) -> None:
    pair.run(
        1,
        "nft add table inet theirs; nft add chain inet theirs x; "
        "nft add rule inet theirs x counter accept",
    )
    foreign_table = pair.run(1, "nft list table inet theirs")
    assert pair.reaches(0, "10.9.0.2")
    assert pair.reaches(0, "fd09::2")
    pair.run(1, drop_script(N1_DUAL_STACK, Endpoint(addresses=("10.9.0.2",))))
    assert not pair.reaches(0, "10.9.0.2")
    assert not pair.reaches(0, "fd09::2")
    listed = pair.run(1, "nft -j list counters table inet harness_t")
    packets, size = firewall.parse_counters(listed)["c0"]
    assert packets >= 1
    assert size >= 60
    # An empty ruleset unblocks all traffic and keeps the counters.
    pair.run(1, f"nft -f - <<'R'\n{firewall.ruleset('harness_t', [], [])}R\n")
    assert pair.reaches(0, "10.9.0.2")
    listed = pair.run(1, "nft -j list counters table inet harness_t")
    assert firewall.parse_counters(listed)["c0"] == (packets, size)
    assert pair.run(1, "nft list table inet theirs") == foreign_table


@pytest.mark.real
def test_packet_loss_drops_the_configured_fraction(pair: NamespacePair) -> None:
    pair.run(1, drop_script(N1_DUAL_STACK, Endpoint(addresses=("10.9.0.2",)), lost=500))
    pair.send(0, 200, "10.9.0.2")
    lost = firewall.parse_counters(pair.run(1, "nft -j list counters table inet harness_t"))["c0"][
        0
    ]
    assert 60 <= lost <= 140


@pytest.mark.real
def test_delay_class_receives_only_matching_packets(pair: NamespacePair) -> None:
    """Uses the pfifo qdisc instead of netem, which not every kernel has."""
    delay = shaping.Delay(
        sink=Endpoint(addresses=("10.9.0.2",)), delay_ms=1, jitter_ms=0, bytes_per_s=0
    )
    pair.run(0, shaping.netem_script("harness_t", [delay], "pfifo limit 1000"))
    pair.send(0, 3, "10.9.0.2", 1000)
    pair.send(0, 3, "fd09::2", 1000)
    sent = shaping.parse_sent_bytes(pair.run(0, shaping.class_statistics_script()))
    assert 1000 < sent[1] < 3500  # an error of an earlier datagram may stop a later one
    pair.run(0, shaping.stop_script("harness_t"))
    assert "htb" not in pair.run(0, "tc qdisc show dev v")
    assert "chain output" not in pair.run(0, "nft list ruleset")


@pytest.mark.real
def test_a_foreign_qdisc_is_left_unchanged(pair: NamespacePair) -> None:
    def queue() -> str:  # Omit the packet count, which the kernel's own traffic changes.
        return re.sub("direct_packets_stat [0-9]+", "", pair.run(0, "tc qdisc show dev v"))

    pair.run(0, "tc qdisc add dev v root handle 5: htb")
    before = queue()
    delay = shaping.Delay(
        sink=Endpoint(addresses=("10.9.0.2",)), delay_ms=1, jitter_ms=0, bytes_per_s=0
    )
    with pytest.raises(EnvironmentFailed, match="already has a custom tc qdisc"):
        pair.run(0, shaping.netem_script("harness_t", [delay], "pfifo"))
    assert "htb 5:" in before
    assert queue() == before


def test_delay_is_translated_to_netem_arguments() -> None:
    """The syntax is that of tc-netem(8): `delay TIME [JITTER]`, `rate RATE`."""
    sink = Endpoint(addresses=("10.9.0.2",))
    slow = shaping.Delay(sink=sink, delay_ms=100, jitter_ms=25, bytes_per_s=1000)
    assert shaping.netem_qdisc(slow) == "netem delay 100ms 25ms rate 8000bit"


def test_a_failed_script_reports_its_exit_code_and_stderr(tmp_path: Path) -> None:
    with pytest.raises(EnvironmentFailed, match="exit code 3: no such thing"):
        asyncio.run(LocalShell().run("echo no such thing >&2; exit 3"))
    with pytest.raises(EnvironmentFailed, match="cannot run nosuchprogram"):
        asyncio.run(LocalShell("nosuchprogram").run("true"))
