"""Delays of links between nodes, as text: by netem where the kernel has it, else by `delay_line`.

A class of a queue of our own (htb) at the network device delays what nftables puts into it, by the
priority of packets; everything else passes. A device with a queue that somebody configured is left
alone.
"""

from __future__ import annotations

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
# Those of the network namespace; /sys may be that of another one.
_DEVICES = "$(sed -n 's/^ *\\([^:]*\\):.*/\\1/p' /proc/self/net/dev)"
# Tried in a namespace of its own, so that no device of the machine is touched.
PROBE = (
    "PATH=$PATH:/usr/sbin:/sbin\n"
    "unshare --net sh -c 'ip link set lo up && tc qdisc add dev lo root netem delay 1ms' 2>&1 "
    "|| true\n"
)


async def why_not(shell: Shell, kernel: str = "this kernel") -> str | None:
    """Return why there are no delays where a shell runs, with root's rights; None if there are."""
    said = (await shell.run(PROBE)).strip()
    return f"{kernel} has no netem ({said[:80]})" if said else None


async def why_no_line(shell: Shell, python: str) -> str | None:
    """Return why `delay_line` can't run where a shell does, with root's rights; None if it can."""
    probe = (
        f"{shlex.quote(python)} -c 'import sys; assert sys.version_info >= (3, 7), sys.version' && "
        "unshare --net sh -c 'ip tuntap add dev t mode tun && ip rule add fwmark 1 table 1'"
    )
    said = (await shell.run(f"PATH=$PATH:/usr/sbin:/sbin\n({probe}) 2>&1 || true\n")).strip()
    return said.rpartition("\n")[2][:80] or None


@dataclass(frozen=True, kw_only=True)
class Delay:
    """How packets to a process are slowed down, by the host that sends them. `garbled`: the share
    that is repeated or overtaken."""

    sink: Endpoint
    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    bytes_per_s: float = 0.0
    garbled: float = 0.0


def leaf(delay: Delay) -> str:
    """Return the queue that delays."""
    rate = f" rate {round(delay.bytes_per_s * 8)}bit" if delay.bytes_per_s else ""
    return f"netem delay {delay.delay_ms:g}ms {delay.jitter_ms:g}ms{rate}"


def slow_script(table: str, delays: Sequence[Delay], kind: str | None = None) -> str:
    """Return the script that slows down exactly these. `kind`: another queue than `leaf`."""
    if not delays:
        return stop_script(table)
    rules = _chain(table)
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
        rules += _rules(table, each.sink, f"meta priority set {HANDLE}:{i:x}")
        lines += [
            f"tc class add dev $dev parent {HANDLE}: classid {HANDLE}:{i:x} htb rate 10gbit "
            "burst 1mb quantum 60000",
            f"tc qdisc add dev $dev parent {HANDLE}:{i:x} {kind or leaf(each)}",
        ]
    text = "\n".join(rules)
    return "\n".join([*lines, "done", "nft -f - <<'RULES'", text, "RULES"]) + "\n"


def _chain(table: str) -> list[str]:
    return [
        f"add table inet {table}",
        f"add chain inet {table} output {{ type route hook output priority {PRIORITY}; }}",
        f"flush chain inet {table} output",
    ]


def _rules(table: str, sink: Endpoint, action: str) -> list[str]:
    ports = f" tcp dport {{ {', '.join(map(str, sink.listens))} }}" if sink.listens else ""
    return [
        f"add rule inet {table} output {family(address)} daddr {address}{ports} {action}"
        for address in sink.addresses
    ]


def _line(table: str) -> tuple[str, int]:
    """Return the device of a run's delay line, and its mark, which is that of its routes, too."""
    number = zlib.crc32(table.encode()) & 0xFFFE
    return f"harness{number:04x}", 0x48000000 | number


def line_script(table: str, python: str, delays: Sequence[Delay] | None) -> str:
    """Return the script that has the delay line slow down exactly these; with None it changes
    nothing. Its last line of output is the bytes of each until then, as JSON."""
    device, mark = _line(table)
    given = json.dumps(None if delays is None else [asdict(each) for each in delays])
    source = Path(__file__).with_name("delay_line.py").read_text()
    call = shlex.join([python, "-I", "-S", "-", device, str(mark), given])
    script = f"set -e\n{call} <<'PYTHON'\n{source}PYTHON\n"
    if not delays:
        return script if delays is None else script + stop_script(table)
    rules = _chain(table)
    for each in delays:
        rules += _rules(table, each.sink, f"meta mark 0 meta mark set {mark}")
    return script + "\n".join(["nft -f - <<'RULES'", *rules, "RULES\n"])


def stop_script(table: str) -> str:
    """Return the script that takes our queues and delay line away, and our rules for them."""
    device, mark = _line(table)
    return (
        f"nft delete chain inet {table} output 2>/dev/null || true\n"
        f"ip link del {device} 2>/dev/null || true\n"
        f"for family in -4 -6; do ip $family rule del fwmark {mark} 2>/dev/null || true; done\n"
        f"for dev in {_DEVICES}; do\n"
        f"  tc qdisc del dev $dev root handle {HANDLE}: htb 2>/dev/null || true\n"
        "done\n"
    )


def sent_script() -> str:
    """Return the script that prints what each class has sent."""
    return (
        f"for dev in {_DEVICES}; do\n"
        f"  if tc qdisc show dev $dev root | grep -q ' {HANDLE}: '; then\n"
        "    tc -s class show dev $dev\n"
        "  fi\n"
        "done\n"
    )


def sent(output: str) -> dict[int, int]:
    """Return the bytes by number of class, over all devices."""
    classes = re.findall(rf"class htb {HANDLE}:([0-9a-f]+) .*\n *Sent (\d+) bytes", output)
    total: Counter[int] = Counter()
    for minor, size in classes:
        total[int(minor, 16)] += int(size)
    return total
