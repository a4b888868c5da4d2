"""A small model of vanilla Redis, with asynchronous replication and an append-only file.

`node` is the server, `commands` has the commands that it handles itself, `replication` the
replication stream, and `persistence` the append-only file. `targets.engine` executes all other
commands. `target` makes the model a target of the harness.

The model is written against `harness.host.Host`, so it runs both in the simulation and as a real
process (`python -m targets.replicated.redis_model`).
"""
