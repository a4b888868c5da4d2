"""The command engine: executes Redis commands on in-memory data.

`protocol` defines the interface that a server needs, and `python` implements it. `commands` is the
table of the commands in `datatypes` and `lua`, which access `state` and `values` through
`execution`.

Two servers use the engine: `replicated.redis_model` streams the resulting deterministic write
commands ("effects") to replicas, and `memorydb_py` appends them to a log. Checkers use it through
`models`.
"""
