"""Preserves the extra fields of Jepsen's `kafka` histories that affect a verdict.

An `Op` has no such fields, so they are copied into the value of the completion:

- An `assign` with `:seek-to-beginning? true` obliges the consumer to receive the whole log. Its
  value becomes `{SEEK: keys}`.
- A `:rebalance-log` names the keys in which the consumer may have moved. It becomes a last step,
  `[REBALANCES, [{"keys": keys}, …]]`.
"""

from collections.abc import Collection
from typing import Final

from harness.formats.export_marks import WITH_REBALANCES, WITHOUT_REBALANCES
from harness.formats.layout import RecordSource

SEEK: Final = "seek-to-beginning?"
REBALANCES: Final = "rebalance-log"
EXTRA_FIELDS: Final = frozenset({SEEK, REBALANCES})
TRANSACTIONS: Final = ("send", "poll", "txn")  # the operations whose values are lists of steps


def records_rebalances(suffix: str, marks: Collection[str]) -> bool:
    """Return whether a file would state its rebalances, given its format and its export marks."""
    has_field = suffix in (".edn", ".json", ".jsonl") and WITHOUT_REBALANCES not in marks
    return has_field or WITH_REBALANCES in marks


def translate(source: RecordSource) -> None:
    """Copy the fields into the values, in the records of the full parser."""
    for record in source.records:
        seeks, rebalances = record.get(SEEK), record.get(REBALANCES)
        if record.get("type") not in ("ok", "info", "fail"):
            continue
        value = record.get("value")
        if seeks:
            record["value"] = {SEEK: value}
        elif rebalances and record.get("f") in TRANSACTIONS and isinstance(value, list):
            record["value"] = [*value, [REBALANCES, rebalances]]
