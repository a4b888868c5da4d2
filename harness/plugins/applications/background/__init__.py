"""A running database with faults, for `harness up` and the pytest fixtures."""
