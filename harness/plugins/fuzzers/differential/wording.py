"""Summarizes a mismatch for a reader who does not know how servers are compared."""

from collections.abc import Sequence
from typing import Final

from harness.history.event_types.mismatches import MismatchFound
from harness.violations.harm import HARMS, FailedComparison

# By violation id: the class of harm, the title, and the expected and actual value.
_COPY_DIFFERS: Final = (
    "data",
    "The {copy} differs in {what}{after}",
    "{original}: {expected}",
    "{copy}: {actual}",
)
_TEMPLATES: Final = {
    "saved-data-unloadable": ("crash", "The server fails on its {copy}{after}", "", "{actual}"),
    "command-crashed-server": ("crash", "A server crashes{after}", "", "{actual}"),
    "extra-reply": ("protocol", "A client gets too many replies{after}", "one reply", "{actual}"),
    "unfinished-reply": ("protocol", "A reply never ends{after}", "a complete reply", "{actual}"),
    "blocked-client-not-served": ("wrong", "A client stays blocked{after}", "{actual}", "no reply"),
    "empty-collection": ("data", "An empty {type} remains{after}", "no key", "an empty {type}"),
    "change-not-signalled": (
        "signal",
        "A key changes with no {aspect}{after}",
        "{aspect}",
        "none",
    ),
    "copy-behaves-differently": (
        "data",
        "A reloaded or copied value differs in {what}",
        "original: {expected}",
        "copy: {actual}",
    ),
    "reply-mismatch": (
        "reply",
        "Mismatch: {aspect}",
        "{reference}: {expected}",
        "{server}: {actual}",
    ),
}
_ASPECTS: Final = {
    "existence": "whether a key exists",
    "expiry": "the expiry time of a key",
    "type": "the type of a key",
    "stored keys": "the number of keys",
    "resyncs": "the number of full resynchronizations",
}


def difference_of(
    found: MismatchFound, id: str, *, copy: str, after: str, server: str, notes: Sequence[str]
) -> FailedComparison:
    """Summarize a mismatch.

    Args:
        id: The type of its violation.
        copy: The name of the copy that differs, if any.
        after: A clause that names the responsible command or event, if any.
        server: The name and version of the server.
    """
    mismatch = found.mismatch
    harm, *templates = _TEMPLATES.get(id, _COPY_DIFFERS)
    if mismatch.reference and mismatch.type in HARMS:  # two binaries were compared
        harm = mismatch.type
    owner = f"{mismatch.type}'s " if mismatch.type else ""
    title, expected, actual = (
        each.format(
            copy=copy,
            after=after,
            server=server or "the server",
            reference=mismatch.reference,
            original="primary" if copy == "replica" else "original",
            type=mismatch.type,
            aspect=mismatch.aspect,
            expected=mismatch.expected,
            actual=mismatch.actual,
            what=_ASPECTS.get(mismatch.aspect, f"the {owner}{mismatch.aspect}"),
        )
        for each in templates
    )
    # A script shows where the mismatch is. Without a script, the summary must.
    key = mismatch.key and f"key {mismatch.key} in database {mismatch.db}"
    where = f"{key or 'observed'} on node {found.nodes[0]}" if found.nodes else key
    notes = [where, *notes] if where and not found.reproduced else [*notes]
    return FailedComparison(harm=harm, title=title, expected=expected, actual=actual, notes=notes)
