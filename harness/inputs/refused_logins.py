"""Tracks when servers refused the harness's login, so that no check blames them for those times."""

from collections.abc import Hashable, Iterator
from typing import Final

import msgspec

# Unless a login succeeds earlier, a refusal is assumed to last until the next attempt is due.
LINGER_NS: Final = 2 * 10**9
MIN_REPORTED_NS: Final = 10**8  # a faster renewal is within the resolution of outages


class Refusal(msgspec.Struct):
    """An interval, in ns, in which a server refused a login.

    Attributes:
        problem: Why the login failed, and what to do; empty if it only waited for a renewal.
    """

    since: int
    until: int
    problem: str = ""


class RefusedLogins:
    """The refusals of a run. A `login` is any value that identifies a server and credentials."""

    def __init__(self) -> None:
        self.intervals: list[Refusal] = []
        self._ongoing: dict[Hashable, Refusal] = {}
        self._accepted: set[Hashable] = set()

    def was_accepted(self, login: Hashable) -> bool:
        return login in self._accepted

    def accepted(self, login: Hashable, at: int) -> None:
        self._accepted.add(login)
        if ongoing := self._ongoing.pop(login, None):
            ongoing.until = min(ongoing.until, at)

    def refused(self, login: Hashable, since: int, until: int, problem: str) -> None:
        ongoing = self._ongoing.get(login)
        if ongoing is None or ongoing.until < since:
            ongoing = self._ongoing[login] = Refusal(since, until)
            self.intervals.append(ongoing)
        ongoing.since, ongoing.until = min(since, ongoing.since), until + LINGER_NS
        ongoing.problem = problem or ongoing.problem

    def forget(self) -> None:
        """Discard the refusals so far."""
        self.intervals, self._ongoing = [], {}

    def merged(self) -> Iterator[Refusal]:
        """Yield the disjoint intervals in which any server refused, in time order."""
        merged: list[Refusal] = []
        for each in sorted(self.intervals, key=lambda each: each.since):
            if merged and each.since <= (last := merged[-1]).until:
                last.until, last.problem = max(last.until, each.until), last.problem or each.problem
            else:
                merged.append(msgspec.structs.replace(each))
        return (e for e in merged if e.problem or e.until - e.since >= MIN_REPORTED_NS)
