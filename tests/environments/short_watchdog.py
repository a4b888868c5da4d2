"""Runs the harness with a shorter heartbeat timeout for the watchdogs on SSH hosts.

A watchdog cleans up its host when the harness stops sending heartbeats.

Usage: python -m tests.environments.short_watchdog run OPTIONS
"""

from harness.__main__ import main
from harness.environments.ssh import scripts

GONE_S = 6

if __name__ == "__main__":
    scripts.HEARTBEAT_TIMEOUT_S = GONE_S
    main()
