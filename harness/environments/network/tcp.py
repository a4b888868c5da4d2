"""TCP settings for nodes: retransmit quickly, and for longer than a partition lasts."""

from pathlib import Path

# tcp_rto_max_ms exists since Linux 6.15.
RETRANSMISSION_SYSCTLS = {"tcp_rto_max_ms": "1000", "tcp_retries2": "200", "tcp_syn_retries": "12"}
FOLDER = Path("/proc/sys/net/ipv4")


def settings() -> dict[str, str]:
    """Return the settings that this machine's kernel supports."""
    return {
        name: value for name, value in RETRANSMISSION_SYSCTLS.items() if (FOLDER / name).exists()
    }
