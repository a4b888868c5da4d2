"""Runs other projects' test suites against the reference MemoryDB. They are not vendored."""
