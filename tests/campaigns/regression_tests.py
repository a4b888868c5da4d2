"""The command that runs a generated regression test."""

import sys

# Importing the other installed plugins would take time in each session.
PYTEST = (
    *(sys.executable, "-m", "pytest", "--disable-plugin-autoload"),
    *("-p", "consistency_harness.pytest_plugin"),
)
