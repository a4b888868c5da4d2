"""The parts of the fault proxy through which applications connect."""
