"""Suggests known names for a misspelt name, or for a name from Jepsen, Elle or Maelstrom."""

from collections.abc import Iterable, Mapping
from typing import Final

from harness.errors import UsageError, hide_url_passwords

MAX_SUGGESTIONS: Final = 3
MAX_LISTED: Final = 10  # a longer catalogue is left to `harness list`
# By kind of name: our names, each with the names that other tools use for it.
SYNONYMS: Final[Mapping[str, Mapping[str, str]]] = {
    "command": {
        "run": "test",
        "matrix": "test-all",
        "check": "analyze analyse verify",
        "hunt": "fuzz",
        "shrink": "minimize",
        "serve": "web",
    },
    "target": {"postgres": "pg", "cluster": "redis-cluster", "sentinel": "redis-sentinel"},
    "workload": {
        "register": "cas cas-register linearizable-register lin-kv",
        "list-append": "append elle txn txn-list-append",
        "rw-register": "wr long-fork multi-register txn-rw-register",
        "set": "set-full g-set",
        "counter": "g-counter pn-counter",
        "lock": "mutex",
        "queue": "total-queue",
        "log": "kafka watch",
        "sessions": "causal monotonic",
        "replica-reads": "eventual stale-reads",
    },
    "fault": {
        "partition": "partitioner start-partition network",
        "partition-halves": "partition-random-halves random-halves majority partition-majority",
        "partition-one": "partition-random-node one",
        "partition-ring": "partition-majorities-ring majorities-ring",
        "partition-primary": "primaries",
        "partition-minority": "minority-third",
        "kill": "crash node-start-stopper",
        "pause": "hammer-time sigstop",
        "clock-jump": "clock clock-skew skew bump-clock strobe-clock clock-scrambler",
        "clock-drift": "clock clock-skew skew",
        "lossy": "packet flaky",
        "slow": "packet latency",
        "damage": "file-corruption corrupt corrupt-file bitflip truncate truncate-file",
        "power": "lazyfs",
        "membership": "member grow shrink",
    },
    "model": {
        "serializable": "list-append rw-register append wr elle long-fork",
        "strict-serializable": "list-append rw-register append wr elle strong-serializable",
        "snapshot-isolation": "list-append rw-register append wr elle long-fork si",
        "cas-register": "linearizable knossos cas lin-kv",
        "unordered-queue": "total-queue",
        "set-full": "eventual",
        "pn-counter": "eventual",
    },
}


def nearest_names(name: str, known: Iterable[str], kind: str = "") -> list[str]:
    """Return the few known names that a user most likely meant, the best first."""
    import difflib

    known, typed = list(known), name.lower().lstrip(":").replace("_", "-")
    if typed in known:
        return [typed]
    if ours := [own for own, others in SYNONYMS.get(kind, {}).items() if typed in others.split()]:
        return [own for own in ours if own in known]
    similar = difflib.get_close_matches(typed, known, MAX_SUGGESTIONS)
    longer = [each for each in known if f"-{typed}-" in f"-{each}-"]
    return list(dict.fromkeys([*longer, *similar]))[:MAX_SUGGESTIONS]


class UnknownName(UsageError):
    """A name of some kind, such as `fault`, is not among the `known` names.

    Args:
        target: The target to which `known` has been narrowed, if any.
    """

    def __init__(self, kind: str, name: str, known: Iterable[str], target: str = "") -> None:
        self.kind, self.name, self.known, self.target = kind, name, list(known), target
        super().__init__(kind, name, self.known, target)  # for pickling

    def __str__(self) -> str:
        text = f"unknown {self.kind} {hide_url_passwords(self.name)!r}"
        suited = f" for target {self.target}" if self.target else ""
        if near := nearest_names(self.name, self.known, self.kind):
            text += f" (did you mean {near[0]!r}?)"
            text += f"; other candidates{suited}: {', '.join(near[1:])}" if near[1:] else ""
        elif 0 < len(self.known) <= MAX_LISTED:
            text += f"; available{suited}: {', '.join(self.known)}"
        own_class = "" if self.kind in ("bug", "check") else ", or pass module:Class"
        return f"{text}; see `harness list {self.kind}s`{own_class}"
