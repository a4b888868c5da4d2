"""The parts of the schemas in `harness.history.record` and `harness.history.results`."""
