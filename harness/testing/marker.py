"""Executes `harness run` with the options of a pytest marker, which are passed as JSON.

The pytest plugin cannot convert them itself, because a user's module may shadow `harness` there.
"""

import json
import runpy
import sys

from harness.errors import UsageError
from harness.testing.options import arguments_from_options

if __name__ == "__main__":
    try:
        arguments = arguments_from_options(json.loads(sys.argv[1]))
    except UsageError as e:
        sys.exit(f"harness: {e}")
    sys.argv[1:] = ["run", *sys.argv[2:], *arguments]
    runpy.run_module("harness", run_name="__main__", alter_sys=True)
