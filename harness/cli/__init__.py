"""The command line: each command turns options into a spec, calls the pipeline and prints text.

`text` prints runs and verdicts.
"""

from harness.cli.commands import cli, run_command

__all__ = ["cli", "run_command"]
