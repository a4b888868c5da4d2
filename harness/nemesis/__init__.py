"""Faults that are injected into the system under test.

A fault is a definition (`definition`): typed parameters, requirements, a description, and `inject`.
The families are `partition`, `network`, `process`, `disk`, `clock`, `role` and `membership`.
`compound` has faults that are sequences of steps, `failpoint_partition` a partition that failpoints
trigger, and `user_command` the faults of --fault-command.

`protocol` is what the harness needs from any fault, `system` what faults act on, `victims` the
roles that select processes, and `availability` the requirements. `catalogue` loads faults by name,
`schedule` turns a plan into operations, and `nemesis` executes them.
"""
