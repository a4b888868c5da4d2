"""The test suites of other projects, run against the reference. Nothing of them is kept here."""
