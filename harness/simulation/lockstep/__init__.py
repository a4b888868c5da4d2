"""Runs real server binaries in the simulator, in lock step with its virtual time.

- `protocol`: the messages to and from harness/native/lockstep.
- `process`: the real process, with which those messages are exchanged.
- `server`: presents that process to the simulator as an asyncio program.
- `connection`: connects one of its sockets to the simulated network.
- `affinity`: keeps the harness and the servers on one CPU.

docs/design/real-servers.md explains the design.
"""
