"""A running database with faults, for the user's own tests.

The database runs in a separate process, `daemon`, which serves the requests of `http_api` with a
`controller`. `launcher` starts that process and sends it requests, on behalf of two front ends:

- `database.Database`, the pytest fixtures, whose daemon uses a `fixture_controller`.
- `harness up`, `fault`, `heal` and `down`, which find the daemon through its `state_file`.

`fault_syntax` parses the user's description of a fault.
"""
