"""Campaigns: the commands that execute many runs.

The modules `repeat`, `matrix`, `hunt` and `selftest` generate jobs. `engine` executes the jobs, in
this process or in the worker processes of `workers`. `journal` stores the progress for `--resume`.
"""
