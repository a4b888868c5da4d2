"""Run transactions (MULTI and Lua scripts) that read and write several keys in one slot."""

from __future__ import annotations

from collections.abc import Mapping

from harness.workloads.transactions import OnGroups


class RwRegister(OnGroups):
    """Claim: the transactions on each group of registers are linearizable. The strongest level of
    isolation that held is measured."""

    name = "rw-register"
    writes = "w"
    minimum: Mapping[str, int] = {"read": 5, "mget": 5, "txn": 20, "script": 5}
