"""Runs the test suites of other projects against the reference. The suites are not vendored."""
