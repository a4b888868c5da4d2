"""The commands that Amazon MemoryDB does not offer, for `--option restricted-commands=1`.

They are left out of the node's command table, so every path treats them as unknown: requests,
MULTI, scripts, COMMAND and HELP.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from targets.engine.table import CommandSpec

# https://docs.aws.amazon.com/memorydb/latest/devguide/restrictedcommands.html, which spells
# ADDSLOTS and DELSLOTS without their last letter.
RESTRICTED: Final = frozenset({
    "ACL|DELUSER", "ACL|LOAD", "ACL|SAVE", "ACL|SETUSER", "BGREWRITEAOF", "BGSAVE",
    "CLUSTER|ADDSLOTS", "CLUSTER|DELSLOTS", "CLUSTER|SETSLOT", "CONFIG", "DEBUG", "MIGRATE",
    "MODULE", "PSYNC", "REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SYNC",
})  # fmt: skip
# The audit at the end of a run needs DEBUG DIGEST, so a restricted node offers it under this name.
DIGEST: Final = "DATASET-DIGEST"


def without_restricted(
    commands: Mapping[bytes, CommandSpec[Any]],
) -> dict[bytes, CommandSpec[Any]]:
    """Return a command table without the restricted commands and their subcommands."""
    allowed = {
        name: spec
        for name, spec in commands.items()
        if RESTRICTED.isdisjoint((spec.name, spec.name.partition("|")[0]))
    }
    if (digest := commands.get(b"DEBUG|DIGEST")) is not None:
        allowed[DIGEST.encode()] = replace(digest, name=DIGEST, arity=1)
    return allowed
