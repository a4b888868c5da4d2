"""Finds out what running servers report about themselves.

Providers of managed services document neither ROLE nor most fields of INFO, so a run can do
without each of them.
"""

import contextlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from harness.errors import EnvironmentFailed
from harness.redis.client import replies
from targets.control import ControlPath

# What a run cannot observe without a field of INFO.
_USES: Final = {
    "run_id": "restarts of servers",
    "connected_slaves": "the state of replication links",
    "master_replid": "whether replicas follow the current primary",
    "master_repl_offset": "replication lag",
}


class ReportedFields(NamedTuple):
    """What one server reports.

    Attributes:
        missing: The fields that its INFO lacks.
        role_query: A command that reports its role, preferably INFO; empty if none does.
    """

    missing: Sequence[str] = ()
    role_query: Sequence[str] = ()

    @property
    def lacks_role(self) -> bool:
        return "role" in self.missing and not self.role_query

    def warnings(self) -> list[str]:
        if not self.missing:
            return []
        uses = [_USES[name] for name in self.missing if name in _USES]
        result = f". Not observed as a result: {'; '.join(uses)}" if uses else ""
        return [f"the server's INFO lacks {', '.join(self.missing)}{result}"]


async def query_reported_fields(control: ControlPath, node: str) -> ReportedFields:
    """Return what a node reports. Nothing counts as missing if it does not reply to INFO."""
    try:
        info = await control.info(node, "server", "replication", timeout_s=5.0)
    except EnvironmentFailed:
        return ReportedFields()
    missing = [name for name in ("role", *_USES) if name not in info]
    if "role" in info:
        return ReportedFields(missing, ("INFO", "replication"))
    for command in ("ROLE", "HELLO"):
        with contextlib.suppress(EnvironmentFailed):
            if replies.stated_role(await control.ask(node, command)):
                return ReportedFields(missing, (command,))
    return ReportedFields(missing)
