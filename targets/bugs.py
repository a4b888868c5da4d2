"""Deliberate bugs in a target, which test whether the harness detects such bugs.

An enabled bug replaces one method, and calls `hit` whenever it deviates from the original. The hit
count distinguishes a bug that was never triggered from one that the harness missed.
"""

import functools
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

Hit = Callable[[], None]
OriginalMethod = Callable[..., Any]  # the method that a bug replaces
_HIT_LOG_LINE = re.compile(r"bug: .* \+(\d+)$", re.MULTILINE)


class Bug(NamedTuple):
    """A deliberate bug.

    Attributes:
        about: A sentence that describes the incorrect behaviour.
        owner, method: The object and the name of the method that it replaces.
        broken: The replacement. It receives the original method, a callback `hit` that counts each
            deviation from it, and the call's arguments.
    """

    name: str
    about: str
    owner: Any
    method: str
    broken: Callable[..., Any]


class Bugs(dict[str, Bug]):
    """The bugs of a target, by name."""

    def replaces(
        self, owner: Any, method: str
    ) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
        """Return a decorator that registers a function as a bug.

        The bug is named after the function, with hyphens, and described by its docstring.
        """

        def add(broken: Callable[..., Any]) -> Callable[..., Any]:
            name = broken.__name__.replace("_", "-")
            about = " ".join((broken.__doc__ or "").split())
            self[name] = Bug(name, about, owner, method, broken)
            return broken

        return add

    def descriptions(self) -> Mapping[str, str]:
        """Return the description of each bug, by name."""
        return {name: bug.about for name, bug in self.items()}


def enable_bug(bug: Bug, hit: Hit) -> Callable[[], None]:
    """Enable a bug in this process; return a function that disables it."""
    original = getattr(bug.owner, bug.method)

    @functools.wraps(original)
    def method(*args: Any, **kwargs: Any) -> Any:
        return bug.broken(original, hit, *args, **kwargs)

    setattr(bug.owner, bug.method, method)
    return lambda: setattr(bug.owner, bug.method, original)


class ActiveBug:
    """The deliberate bug of a run, if any.

    In a simulation, the bug is patched into the harness's own process. Real servers are started
    with the arguments in `argv`.
    """

    def __init__(self, bugs: Bugs, name: str | None, *, simulated: bool) -> None:
        self.argv = [] if name is None else ["--bug", name]
        self._bug = None if name is None or not simulated else bugs[name]
        self._hits = 0
        self._disable_bug: Callable[[], None] | None = None

    def open(self) -> None:
        if self._bug is not None:
            self._disable_bug = enable_bug(self._bug, self._count_hit)

    def _count_hit(self) -> None:
        self._hits += 1

    def call_uncounted(self, function: Callable[..., None], *args: Any) -> None:
        """Call code of the harness that may execute the bug without affecting any server."""
        hits = self._hits
        function(*args)
        self._hits = hits

    def close(self) -> None:
        if self._disable_bug is not None:
            self._disable_bug()
            self._disable_bug = None

    def hits(self, logs: Iterable[str | None]) -> int:
        """Return a lower bound on how often the bug was triggered, given the servers' logs."""
        return self._hits + sum(int(n) for text in logs for n in _HIT_LOG_LINE.findall(text or ""))


class BugHitLogger:
    """Counts and logs how often a deliberate bug is triggered in a real server process.

    The first eight hits are logged individually, then only powers of two, so a killed process can
    leave up to half of its hits unlogged.
    """

    def __init__(self, name: str, log: Callable[[str], None]) -> None:
        self._name = name
        self._log = log
        self._count = self._logged_count = 0

    def __call__(self) -> None:
        self._count += 1
        if self._count < 8 or self._count & (self._count - 1) == 0:
            self._log(f"bug: {self._name} +{self._count - self._logged_count}")
            self._logged_count = self._count
