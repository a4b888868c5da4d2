"""Faults that are injected into the system under test.

Each fault subclasses `definition.Definition`, with typed parameters, requirements, a description,
and an `inject` method. The families of faults are `partition`, `network`, `process`, `disk`,
`clock`, `role` and `membership`. `compound` has faults that are sequences of steps,
`failpoint_partition` has a partition that failpoints trigger, and `user_command` has the faults of
--fault-command.

The other modules support them:

- `protocol`: the interface that every fault implements.
- `system`: the environment and target that faults act on.
- `victims`: selects processes by role.
- `availability`: the requirements of faults.
- `catalogue`: loads faults by name.
- `schedule`: turns a plan into nemesis operations.
- `nemesis`: executes those operations.
"""
