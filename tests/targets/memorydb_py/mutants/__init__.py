"""Mutants of the reference: source changes that each add a defect for a named test to detect."""

from __future__ import annotations

from tests.targets.memorydb_py.mutants import log, node, servers, snapshots
from tests.targets.memorydb_py.mutants.mutant import Mutant

MUTANTS = {**log.MUTANTS, **node.MUTANTS, **servers.MUTANTS, **snapshots.MUTANTS}

__all__ = ["MUTANTS", "Mutant"]
