"""Tries directives on a server binary, to learn which of them that build accepts."""

import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from targets.replicated.config.syntax import Directive

TIMEOUT_S: Final = 10
_REFUSAL: Final = re.compile(r">>> '.*'\n(?!.*>>> ')(?:\d+:. [^#\n]*# )?(.*)")
_QUOTED_NAME: Final = re.compile(r">>> '([^\s']+)")


class _Refusal(NamedTuple):
    reason: str
    names: Sequence[str] = ()  # of the directives that the server quotes


def refused_directives(
    binary: Path, directives: Sequence[Directive]
) -> Iterator[tuple[Directive, str]]:
    """Yield each directive that a server refuses on its own, with the server's reason."""
    # The output of another version's CONFIG GET has dozens of refused directives. Following the
    # server's quotations takes far fewer starts than bisection.
    while directives and (refusal := _refusal(binary, directives)) is not None:
        quoted = [each for each in directives if each.name in refusal.names]
        if len(directives) == 1:
            quoted = list(directives)
        elif not quoted or len(quoted) > len({each.name for each in quoted}):
            yield from _bisect(binary, directives)
            return
        yield from ((each, each.shown_refusal(refusal.reason)) for each in quoted)
        directives = [each for each in directives if each not in quoted]


def _bisect(binary: Path, directives: Sequence[Directive]) -> Iterator[tuple[Directive, str]]:
    half = len(directives) // 2
    yield from refused_directives(binary, directives[:half])
    yield from refused_directives(binary, directives[half:])


def _refusal(binary: Path, directives: Sequence[Directive]) -> _Refusal | None:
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
        except OSError, subprocess.SubprocessError:
            return None  # the run's own start reports such a binary
    output = ended.stdout.decode(errors="replace")
    if "Failed to configure LOCALE" in output:
        return _Refusal("this machine lacks the locale")
    found = _REFUSAL.search(output)
    return _Refusal(found[1].strip(), _QUOTED_NAME.findall(output)) if found else None
