"""Runs the harness with other values for constants, so that a test need not wait as long as a user.

    python tests/environments/short_waits.py MODULE.CONSTANT=NUMBER… [PROGRAM.py] run OPTIONS

PROGRAM.py is a further modified harness, such as `whole_plan.py`.
"""

import importlib
import runpy
import sys

from harness.__main__ import main

if __name__ == "__main__":
    while "=" in sys.argv[1]:
        name, value = sys.argv.pop(1).split("=")
        path, constant = name.rsplit(".", 1)
        module = importlib.import_module(path)
        assert hasattr(module, constant), f"{name} does not exist"
        setattr(module, constant, float(value))
    if sys.argv[1].endswith(".py"):
        runpy.run_path(sys.argv.pop(1), run_name="__main__")
    else:
        main()
