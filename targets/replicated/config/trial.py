"""Tries directives on a server binary, to learn which of them that build accepts."""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from targets.replicated.config.syntax import Directive

TIMEOUT_S: Final = 10
_REFUSAL: Final = re.compile(r">>> '.*'\n(?:\d+:. [^#\n]*# )?(.*)")


def refused_directives(
    binary: Path, directives: Sequence[Directive]
) -> Iterator[tuple[Directive, str]]:
    """Yield each directive that a server refuses on its own, with the server's reason."""
    if not directives or (reason := _refusal(binary, directives)) is None:
        return
    if len(directives) == 1:
        yield directives[0], reason
        return
    half = len(directives) // 2
    yield from refused_directives(binary, directives[:half])
    yield from refused_directives(binary, directives[half:])


def _refusal(binary: Path, directives: Sequence[Directive]) -> str | None:
    """Return why a server refuses one of the directives; None if it names none.

    Without a port, the server exits by itself as soon as it has applied its configuration.
    """
    text = "".join(f"{each.line}\n" for each in directives) + "port 0\n"
    with tempfile.TemporaryDirectory(prefix="harness-trial-") as folder:
        try:
            ended = subprocess.run(
                [binary, "-"],
                input=text.encode(),
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd=folder,
                timeout=TIMEOUT_S,
                check=False,
            )
        except (OSError, subprocess.SubprocessError):
            return None  # the run's own start reports such a binary
    output = ended.stdout.decode(errors="replace")
    if "Failed to configure LOCALE" in output:
        return "this machine lacks the locale"
    found = _REFUSAL.search(output)
    return found[1].strip() if found else None
