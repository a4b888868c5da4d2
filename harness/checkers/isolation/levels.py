"""Defines the isolation levels: the guarantee, forbidden anomalies and implied levels of each.

As in Elle (Kingsbury & Alvaro 2020), a level is defined by the dependency cycles that it forbids.
The weak levels also have an axiom about visibility; see `axioms`.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from harness.checkers.isolation.graph import DATA, KEYTIME, PROCESS, REALTIME, WR, WW


class Level(NamedTuple):
    """The definition of an isolation level.

    Attributes:
        name: The name that users pass.
        promises: The guarantee, for documentation.
        source: The paper that defines the level.
        kinds: A bit mask of the edge kinds that must not form a cycle.
        implies: The levels directly below this one.
        forbids: Non-cyclic anomalies that it forbids, in addition to those of implied levels.
        snapshots: Whether cycles with two adjacent rw edges are allowed.
        sees: The visibility axiom, if any: no read returns a version of a key that is older than
            one written by the transactions described here.
        items: Whether selects may miss other transactions' writes (phantoms).
    """

    name: str
    promises: str
    source: str
    kinds: int
    implies: Sequence[str] = ()
    forbids: Sequence[str] = ()
    snapshots: bool = False
    sees: str = ""
    items: bool = False

    @property
    def weak(self) -> bool:
        """Whether the level is defined by a rule about which writes a read must see (`sees`)."""
        return bool(self.sees)

    @property
    def timed(self) -> bool:
        """Whether the level constrains real-time order."""
        return bool(self.kinds & (REALTIME | KEYTIME))


_LEVEL_DEFINITIONS: Final = (
    Level(
        "read-uncommitted",
        "Two transactions' writes take effect in the same order on all keys (no dirty writes).",
        "Adya 1999",
        WW,
        (),
        ("thin-air", "duplicate-elements", "cyclic-versions"),
    ),
    Level(
        "read-committed",
        "A transaction reads only its own writes and committed data.",
        "Adya 1999",
        WW | WR,
        ("read-uncommitted",),
        ("G1a", "G1b", "dirty-update", "incompatible-order", "future-read", "internal"),
    ),
    Level(
        "monotonic-atomic-view",
        "Once a transaction has read one write of another transaction, it sees all of that "
        "transaction's writes.",
        "Bailis et al. 2014",
        WW | WR,
        ("read-committed",),
        sees="the transactions that its transaction has already read from",
    ),
    Level(
        "strong-session-read-committed",
        "Monotonic atomic view, in an order that is consistent with each client's own order of "
        "transactions.",
        "Biswas & Enea 2019",
        WW | WR | PROCESS,
        ("monotonic-atomic-view",),
        sees="the transactions that its transaction has already read from",
    ),
    Level(
        "read-atomic",
        "A transaction sees all or none of another transaction's writes, and sees the earlier "
        "writes of the same client.",
        "Biswas & Enea 2019",
        WW | WR | PROCESS,
        ("strong-session-read-committed",),
        ("non-repeatable-read",),
        sees="the transactions that its transaction reads from, and the earlier transactions of "
        "the same client",
    ),
    Level(
        "causal",
        "A transaction that sees another transaction also sees everything that causally "
        "precedes that transaction.",
        "Biswas & Enea 2019",
        WW | WR | PROCESS,
        ("read-atomic",),
        sees="all transactions that precede its transaction through wr and process edges",
    ),
    Level(
        "snapshot-isolation",
        "A transaction reads from one snapshot, and commits only if no other transaction has "
        "changed the keys that it writes since the snapshot.",
        "Cerone & Gotsman 2018",
        DATA,
        ("monotonic-atomic-view",),
        ("non-repeatable-read", "lost-update"),
        snapshots=True,
    ),
    Level(
        "repeatable-read",
        "Like serializable, except that a range query may miss another transaction's writes "
        "(phantoms).",
        "Adya 1999",
        DATA,
        ("monotonic-atomic-view",),
        ("non-repeatable-read", "lost-update"),
        items=True,
    ),
    Level(
        "serializable",
        "The result is the same as if the transactions had run one at a time, in some order.",
        "Adya 1999",
        DATA,
        ("snapshot-isolation", "repeatable-read"),
    ),
    Level(
        "strong-partition-serializable",
        "Serializable, and each key is also linearizable. If two transactions use the same key and "
        "one ended before the other began, the earlier one comes first, unless both only read the "
        "same version. A transaction uses the keys that it wrote or is known to have read.",
        "Abadi 2019",
        DATA | KEYTIME,
        ("serializable",),
    ),
    Level(
        "strong-session-snapshot-isolation",
        "Snapshot isolation, and a transaction sees the earlier transactions of the same client.",
        "Daudjee & Salem 2006",
        DATA | PROCESS,
        ("snapshot-isolation", "causal"),
        snapshots=True,
    ),
    Level(
        "strong-session-serializable",
        "Serializable, in an order that preserves each client's own order of transactions.",
        "Daudjee & Salem 2006",
        DATA | PROCESS,
        ("serializable", "strong-session-snapshot-isolation"),
    ),
    Level(
        "strong-snapshot-isolation",
        "Snapshot isolation, and a transaction sees every transaction that committed before it "
        "began.",
        "Daudjee & Salem 2006",
        DATA | PROCESS | REALTIME,
        ("strong-session-snapshot-isolation",),
        snapshots=True,
    ),
    Level(
        "strict-serializable",
        "Serializable, in an order that is consistent with real time, so the database as a whole "
        "is linearizable.",
        "Herlihy & Wing 1990",
        DATA | PROCESS | REALTIME,
        (
            "strong-session-serializable",
            "strong-partition-serializable",
            "strong-snapshot-isolation",
        ),
    ),
)
# The weakest level comes first.
LEVELS: Final[Mapping[str, Level]] = {level.name: level for level in _LEVEL_DEFINITIONS}


def implied_levels(name: str) -> list[str]:
    """Return a level and all levels that it implies, transitively."""
    found = {name: None}
    for each in LEVELS[name].implies:
        found |= dict.fromkeys(implied_levels(each))
    return list(found)


def forbidden_anomalies(name: str) -> frozenset[str]:
    """Return the non-cyclic anomalies that a level forbids."""
    return frozenset(each for level in implied_levels(name) for each in LEVELS[level].forbids)
