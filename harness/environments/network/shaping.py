"""Generates scripts that delay packets between nodes, with netem or in user space.

The user-space fallback is the script `delay_line`. For netem, an htb qdisc is added to the network
device, with one class for each delay. nftables assigns packets to a class by setting their
priority; all other packets pass undelayed. A device that already has a custom qdisc is left alone.
"""

import json
import re
import shlex
import zlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from harness.environments.network.firewall import PRIORITY, Endpoint, family
from harness.environments.shell import Shell

HANDLE = "1f"
# Lists the devices of the current network namespace; /sys may show another namespace.
_DEVICES = "$(sed -n 's/^ *\\([^:]*\\):.*/\\1/p' /proc/self/net/dev)"
# Probes netem in a temporary namespace, so that no device of the machine is touched.
NETEM_PROBE_SCRIPT = (
    "PATH=$PATH:/usr/sbin:/sbin\n"
    "unshare --net sh -c 'ip link set lo up && tc qdisc add dev lo root netem delay 1ms' 2>&1 "
    "|| true\n"
)


async def netem_error(shell: Shell, kernel: str = "this kernel") -> str | None:
    """Return why netem is unusable on the machine of a root shell; None if it works."""
    output = (await shell.run(NETEM_PROBE_SCRIPT)).strip()
    return f"{kernel} has no netem ({output[:80]})" if output else None


async def delay_line_error(shell: Shell, python: str) -> str | None:
    """Return why user-space delays are unusable on a root shell's machine; None if they work."""
    probe = (
        f"{shlex.quote(python)} -c 'import sys; assert sys.version_info >= (3, 7), sys.version' && "
        "unshare --net sh -c 'ip tuntap add dev t mode tun && ip rule add fwmark 1 table 1'"
    )
    output = (await shell.run(f"PATH=$PATH:/usr/sbin:/sbin\n({probe}) 2>&1 || true\n")).strip()
    return output.rpartition("\n")[2][:80] or None


@dataclass(frozen=True, kw_only=True)
class Delay:
    """The shaping that a sending host applies to the packets for one process.

    Attributes:
        garbled: The share of packets that are duplicated or reordered.
    """

    sink: Endpoint
    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    bytes_per_s: float = 0.0
    garbled: float = 0.0


def netem_qdisc(delay: Delay) -> str:
    """Return the netem qdisc for a delay."""
    rate = f" rate {round(delay.bytes_per_s * 8)}bit" if delay.bytes_per_s else ""
    return f"netem delay {delay.delay_ms:g}ms {delay.jitter_ms:g}ms{rate}"


def netem_script(table: str, delays: Sequence[Delay], kind: str | None = None) -> str:
    """Return a script that installs exactly these delays. `kind` overrides the leaf qdisc."""
    if not delays:
        return stop_script(table)
    rules = _output_chain_commands(table)
    sinks = " ".join(dict.fromkeys(a for each in delays for a in each.sink.addresses))
    lines = [
        "set -e",
        f"devices=$(for to in {sinks}; do ip -o route get $to 2>/dev/null || true; done |",
        "  sed -n 's/.* dev \\([^ ]*\\).*/\\1/p' | sort -u)",
        f'[ -n "$devices" ] || {{ echo "no network route to {sinks}" >&2; exit 1; }}',
        "for dev in $devices; do",
        'case "$(tc qdisc show dev $dev root)" in',
        f'  *" 0: "*|*" {HANDLE}: "*|"") ;;',
        '  *) echo "cannot delay packets: $dev already has a custom tc qdisc" >&2; exit 1;;',
        "esac",
        f"tc qdisc del dev $dev root handle {HANDLE}: htb 2>/dev/null || true",
        f"tc qdisc add dev $dev root handle {HANDLE}: htb",
    ]
    for i, each in enumerate(delays, 1):
        rules += _output_rule_commands(table, each.sink, f"meta priority set {HANDLE}:{i:x}")
        lines += [
            f"tc class add dev $dev parent {HANDLE}: classid {HANDLE}:{i:x} htb rate 10gbit "
            "burst 1mb quantum 60000",
            f"tc qdisc add dev $dev parent {HANDLE}:{i:x} {kind or netem_qdisc(each)}",
        ]
    text = "\n".join(rules)
    return "\n".join([*lines, "done", "nft -f - <<'RULES'", text, "RULES"]) + "\n"


def _output_chain_commands(table: str) -> list[str]:
    return [
        f"add table inet {table}",
        f"add chain inet {table} output {{ type route hook output priority {PRIORITY}; }}",
        f"flush chain inet {table} output",
    ]


def _output_rule_commands(table: str, sink: Endpoint, action: str) -> list[str]:
    ports = f" tcp dport {{ {', '.join(map(str, sink.listens))} }}" if sink.listens else ""
    return [
        f"add rule inet {table} output {family(address)} daddr {address}{ports} {action}"
        for address in sink.addresses
    ]


def _device_and_mark(table: str) -> tuple[str, int]:
    """Return the name of a run's TUN device, and the firewall mark that routes packets to it.

    The mark is also the number of the routing table.
    """
    # The mark is even, because `delay_line` uses mark + 1 for the packets that it resends.
    number = zlib.crc32(table.encode()) & 0xFFFE
    return f"harness{number:04x}", 0x48000000 | number


def delay_line_script(table: str, python: str, delays: Sequence[Delay] | None) -> str:
    """Return a script that configures `delay_line` with exactly these delays; None keeps them.

    `delay_line` is the process that delays packets in user space. The script's last line of output
    is a JSON list of the bytes that each previous delay handled.
    """
    device, mark = _device_and_mark(table)
    settings = json.dumps(None if delays is None else [asdict(each) for each in delays])
    source = Path(__file__).with_name("delay_line.py").read_text()
    call = shlex.join([python, "-I", "-S", "-", device, str(mark), settings])
    script = f"set -e\n{call} <<'PYTHON'\n{source}PYTHON\n"
    if not delays:
        return script if delays is None else script + stop_script(table)
    rules = _output_chain_commands(table)
    for each in delays:
        rules += _output_rule_commands(table, each.sink, f"meta mark 0 meta mark set {mark}")
    return script + "\n".join(["nft -f - <<'RULES'", *rules, "RULES\n"])


def stop_script(table: str) -> str:
    """Return a script that removes the run's qdiscs, its user-space delays, and their rules."""
    device, mark = _device_and_mark(table)
    return (
        f"nft delete chain inet {table} output 2>/dev/null || true\n"
        f"ip link del {device} 2>/dev/null || true\n"
        f"for family in -4 -6; do ip $family rule del fwmark {mark} 2>/dev/null || true; done\n"
        f"for dev in {_DEVICES}; do\n"
        f"  tc qdisc del dev $dev root handle {HANDLE}: htb 2>/dev/null || true\n"
        "done\n"
    )


def class_statistics_script() -> str:
    """Return a script that prints the statistics of each htb class."""
    return (
        f"for dev in {_DEVICES}; do\n"
        f"  if tc qdisc show dev $dev root | grep -q ' {HANDLE}: '; then\n"
        "    tc -s class show dev $dev\n"
        "  fi\n"
        "done\n"
    )


def parse_sent_bytes(output: str) -> dict[int, int]:
    """Return the bytes sent by each htb class, summed over all devices.

    Args:
        output: The output of `class_statistics_script`.
    """
    classes = re.findall(rf"class htb {HANDLE}:([0-9a-f]+) .*\n *Sent (\d+) bytes", output)
    total: Counter[int] = Counter()
    for minor, size in classes:
        total[int(minor, 16)] += int(size)
    return total
