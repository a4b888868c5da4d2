"""Quotes the reasons that servers log when they do not replace a primary."""

import asyncio
import contextlib
import re
from typing import Final

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed

LINES: Final = 1000  # a replica logs its reason once, and three lines a second while it reconnects
READ_INTERVAL_NS: Final = 1_000_000_000
READ_TIMEOUT_S: Final = 0.5
_REASON: Final = re.compile(
    r"(?:Currently unable to failover|Failover auth denied|-failover-abort-)[^|\n]{1,200}"
)
# A reason that precedes one of these lines belongs to an earlier outage.
_NEW_STATE: Final = re.compile(
    r"Ready to accept|Sentinel ID is|[+-]sdown master|\+switch-master|Clear FAIL state|as failing"
    r"|FAIL message received|Failover election won|Failover auth granted|Finished with success"
    r"|Successful partial resynchronization"
)


def logged_reason(log: str) -> str:
    """Return the last reason that a log gives for the current outage, or ""."""
    reasons: list[str] = _REASON.findall(_NEW_STATE.split(log)[-1])
    return reasons[-1].strip() if reasons else ""


class FailoverLogs:
    """Reads each log at most once a second, because it may be on another host."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self._read_at: dict[str, int] = {}
        self._reasons: dict[str, str] = {}

    async def quote(self, *processes: str) -> str:
        """Return a clause that quotes the first of the processes that gave a reason, or ""."""
        await asyncio.gather(*map(self._read, processes))
        quotes = (f'{p} logged "{self._reasons[p]}"' for p in processes if self._reasons[p])
        return next(quotes, "")

    async def _read(self, process: str) -> None:
        now = self._env.now()
        if process in self._read_at and now - self._read_at[process] < READ_INTERVAL_NS:
            return
        self._read_at[process], self._reasons[process] = now, ""
        with contextlib.suppress(EnvironmentFailed, OSError):  # OSError includes the timeout
            async with asyncio.timeout(READ_TIMEOUT_S):
                self._reasons[process] = logged_reason(await self._env.log_tail(process, LINES))
