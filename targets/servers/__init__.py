"""Code shared by the `memorydb_py` and `redis_model` servers.

- `session`: a client connection. `output_limits` limits its unsent replies.
- `front`: the native fast path for client I/O.
- `transactions`: MULTI and WATCH.
- `later`: serialized access to a possibly asynchronous engine.
- `statistics`: the counters of INFO.
- `options`: descriptions of settings.

A server is given two command tables: its engine's, and its own, whose functions take the server, a
session and a command.
"""
