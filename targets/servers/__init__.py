"""Code shared by the `memorydb_py` and `redis_model` servers.

- `session`: a client connection. `output_limits` limits its unsent replies.
- `fast_path`: the native fast path for client I/O.
- `transactions`: MULTI and WATCH.
- `engine_queue`: serialized access to a possibly asynchronous engine.
- `statistics`: the counters of INFO.
- `options`: descriptions of settings.

A server has two command tables: the engine's, and its own, whose handlers take the server, a
session and a command.
"""
