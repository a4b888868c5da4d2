"""Executes `harness run` with the options of a pytest marker, which are passed as JSON.

The pytest plugin cannot convert them itself, because a user's module may shadow `harness` there.
"""

from __future__ import annotations

import json
import os
import sys

from harness.errors import UsageError
from harness.inputs.search_path import python_command
from harness.testing.options import arguments_from_options

if __name__ == "__main__":
    try:
        arguments = arguments_from_options(json.loads(sys.argv[1]))
    except UsageError as e:
        sys.exit(f"harness: {e}")
    os.execv(sys.executable, python_command("harness", "run", *sys.argv[2:], *arguments))
