"""A running database with faults, for the user's own tests.

The database runs in a separate process, `daemon`, which serves the requests of `http_api` with a
`controller`. `launcher` starts that process and sends it requests, on behalf of two front ends:

- `database.Database`, the pytest fixtures, whose daemon uses a `fixture_controller`. The plugin
  itself is `consistency_harness.pytest_plugin`, which a user's `harness.py` cannot hide.
- `harness up`, `fault`, `heal` and `down`, which find the daemon through its `state_file`.

`options` and `fault_syntax` parse the user's description of a database and of a fault. `marker`
starts the run that a pytest marker describes. For a simulated run, `warm_process` executes it in a
fork of `warm_server`.
"""
