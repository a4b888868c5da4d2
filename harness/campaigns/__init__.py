"""Commands that execute many runs.

`repeat`, `matrix`, `hunt` and `selftest` are sources of jobs. `engine` executes the jobs, in this
process or on `workers`, and `journal` stores the progress for `--resume`.
"""
