"""Runs the harness for a pytest marker.

`options` parses the marker's arguments, and `marker` starts the run. For a simulated run,
`warm_process` executes it in a fork of `warm_server`. The pytest plugin itself is
`consistency_harness.pytest_plugin`, which a user's `harness.py` cannot hide.
"""
