"""Mutants of the reference MemoryDB: deliberate defects that a named test must detect."""

from tests.targets.memorydb_py.mutants import log, node, servers, snapshots
from tests.targets.memorydb_py.mutants.mutant import Mutant

MUTANTS = {**log.MUTANTS, **node.MUTANTS, **servers.MUTANTS, **snapshots.MUTANTS}

__all__ = ["MUTANTS", "Mutant"]
