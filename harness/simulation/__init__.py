"""Deterministic simulation: one process, one thread, virtual time, every random choice seeded.

- `loop`: the event loop.
- `process`: machines and the processes on them.
- `disk`, `link`, `network` and `transport`: models of disks and of TCP.
- `world`: combines all of these.
- `lockstep`: runs real server binaries as processes of a world.
- `sandbox`: blocks access to the real machine.
- `trace`: records events, so that two runs can be compared.
"""
