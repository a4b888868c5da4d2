"""Settings of TCP for nodes of ours: it tries again soon, and for longer than a cut lasts."""

from __future__ import annotations

from pathlib import Path

# The kernel has the first of these since 6.15.
PATIENT = {"tcp_rto_max_ms": "1000", "tcp_retries2": "200", "tcp_syn_retries": "12"}
FOLDER = Path("/proc/sys/net/ipv4")


def settings() -> dict[str, str]:
    """Return those that the kernel of this machine has."""
    return {name: value for name, value in PATIENT.items() if (FOLDER / name).exists()}
