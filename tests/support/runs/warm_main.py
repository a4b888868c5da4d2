"""The warm process of `warm.py`. Each fork executes its command as a new interpreter would."""

import os
import runpy
import sys

from harness.testing import warm_server

# Besides those of simulated runs.
MODULES = (
    "harness.plugins.applications.cli.background",
    "harness.cli.check",
    "harness.plugins.applications.cli.down",
    "harness.plugins.applications.cli.up",
    "harness.cli.verifying_replay",
    "harness.environments.external",
    "harness.environments.local",
)

if __name__ == "__main__":
    sys.argv = warm_server.serve((*warm_server.MODULES, *MODULES))[1:]
    if sys.argv[0] == "-P":
        del sys.argv[0]
    else:
        sys.path.insert(0, os.path.dirname(os.path.abspath(sys.argv[0])))  # "." for -m
    with warm_server.exiting_quickly():
        if sys.argv[0] == "-m":
            del sys.argv[0]
            runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
        else:
            runpy.run_path(sys.argv[0], run_name="__main__")
