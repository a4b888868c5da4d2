"""Targets with asynchronous replication: Redis and Valkey, and a model of them.

`base` has the common life cycle, and `operator` the manual failover by the harness. `vanilla` runs
server binaries, and `sentinel` and `cluster` add automatic failover. `command` runs a user's own
server. `redis_model` is a small Python server that can be simulated.
"""
