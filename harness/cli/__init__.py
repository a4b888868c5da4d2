"""The command line: each command turns options into a spec, calls the pipeline and prints text.

The `commands` module lists the commands, and the `output` package formats their output.
"""

from harness.cli.commands import cli, run_command

__all__ = ["cli", "run_command"]
