"""Keeps compiled page templates beside Python's bytecode, so that each is compiled only once.

Compiling the templates of a report is about a tenth of the CPU time of a short run.
"""

import contextlib
import importlib.util
import sys
from pathlib import Path

import jinja2
from jinja2.bccache import Bucket


class TemplateCache(jinja2.FileSystemBytecodeCache):
    """A cache that, like Python's own, is skipped if its folder cannot be read or written."""

    def __init__(self, module: Path) -> None:
        """Use the bytecode folder of `module`, the source file that configures the environment."""
        folder = Path(importlib.util.cache_from_source(str(module))).parent
        super().__init__(str(folder), f"%s.{sys.implementation.cache_tag}.jinja")
        self._compiler = f"{jinja2.__version__}\n{module.read_text(encoding='utf-8')}"

    def get_source_checksum(self, source: str) -> str:
        """Include Jinja's version and the environment's options, which shape the compiled code."""
        return super().get_source_checksum(self._compiler + source)

    def load_bytecode(self, bucket: Bucket) -> None:
        with contextlib.suppress(OSError):
            super().load_bytecode(bucket)

    def dump_bytecode(self, bucket: Bucket) -> None:
        if not sys.dont_write_bytecode:
            with contextlib.suppress(OSError):
                super().dump_bytecode(bucket)
