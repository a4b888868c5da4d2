"""Translates the operations.json of etcd's robustness tests to reads and writes of keys.

The models cover values, but not etcd's revisions, conditions or leases. The translation drops the
observations that depend on those features. Dropping them cannot cause a false positive, but could
hide a violation, so such a history is invalid or unknown, never valid.
"""

from collections.abc import Iterator
from typing import Any, Final

from harness.errors import HistoryError
from harness.formats.layout import Record, RecordSource

_WITHOUT_EFFECT: Final = ("leaseGrant", "leaseRevoke", "defragment", "compact")


def translate(source: RecordSource) -> None:
    """Rewrite etcd requests in `source` as transactions, in place.

    Records in any other format are left unchanged. Raises `HistoryError`.
    """
    request = source.records[0].get("Input") if source.records else None
    if (
        type(request) is not dict
        or "Type" not in request
        or request.keys().isdisjoint(("Txn", "Range"))
    ):
        return
    translator = _Translator()
    found = []
    for line, record in zip(source.lines, source.records, strict=True):
        try:
            found += [(line, each) for each in translator.records(record)]
        except (LookupError, TypeError, AttributeError, ValueError) as e:
            raise HistoryError(f"{source.path}:{line}: not a valid etcd operation: {e!r}") from e
    source.lines = [line for line, _ in found]
    source.records = [record for _, record in found]
    source.notes.append(
        "etcd requests are interpreted as transactions; their revision numbers are not checked"
    )
    source.unchecked = sorted(translator.unchecked)
    # A key may vanish at any time when its lease expires, so drop the reads of nil.
    if "leases" in translator.unchecked:
        for record in source.records:
            record["steps"] = [s for s in record["steps"] if s[0] != "r" or s[2] is not None]


class _Translator:
    """Translates etcd requests to transactions.

    `unchecked` collects the etcd features, such as leases, that the translation omits.
    """

    def __init__(self) -> None:
        self.unchecked: set[str] = set()

    def records(self, record: Record) -> Iterator[Record]:
        """Yield the transactions that are equivalent to one recorded etcd request."""
        request, response = record["Input"], record.get("Output") or {}
        error = response.get("Error") or response.get("ClientError") or response.get("Err")
        known = not error and bool(response.get("Txn") or response.get("Range"))
        branches = []
        if request["Type"] == "txn":
            txn, reply = request["Txn"], response["Txn"] if known else {}
            if txn.get("Conditions"):
                self.unchecked.add("the conditions of transactions")
            taken = ["OperationsOnFailure" if reply.get("Failure") else "OperationsOnSuccess"]
            if not known and txn.get("Conditions"):
                taken.append("OperationsOnFailure")  # either branch may have run
            for operations in (txn.get(name) or [] for name in taken):
                results = (reply.get("Results") or []) if known else [None] * len(operations)
                pairs = zip(operations, results, strict=True)
                branches.append([step for pair in pairs for step in self._operation_steps(*pair)])
        elif request["Type"] == "range" and request["Range"].get("Revision"):
            self.unchecked.add("reads of past revisions")
        elif request["Type"] == "range":
            branches.append(
                self._read_steps(request["Range"], response["Range"] if known else None)
            )
        elif request["Type"] not in _WITHOUT_EFFECT:
            raise ValueError(f"unknown request type {request['Type']}")
        elif request["Type"].startswith("lease"):
            self.unchecked.add("leases")
        for steps in filter(None, branches):
            yield {
                "ClientId": record["ClientId"],
                "Call": record["Call"],
                "steps": steps,
                "Return": record.get("Return") if known else None,
            }

    def _operation_steps(self, operation: Record, result: Record | None) -> list[list[Any]]:
        kind = operation["Type"].removesuffix("-operation")
        details = operation.get(kind.capitalize()) or operation
        if kind == "range":
            return self._read_steps(details, result)
        if kind == "delete":
            return [["delete", details["Key"], None]]
        if kind != "put":
            raise ValueError(f"unknown operation type {kind}")
        if details.get("LeaseID"):
            self.unchecked.add("leases")
        return [["w", details["Key"], _value_or_hash(details["Value"])]]

    def _read_steps(self, request: Record, result: Record | None) -> list[list[Any]]:
        if result is None:
            return []
        steps = [["r", kv["Key"], _value_or_hash(kv["Value"])] for kv in result.get("KVs") or []]
        if request.get("End") or request.get("WithPrefix"):
            self.unchecked.add("keys that are missing from a range")
            return steps
        return steps or [["r", request["Start" if "Start" in request else "Key"], None]]


def _value_or_hash(value: Record) -> str:
    """Return an etcd value as a string. For a long value, etcd's tests record only a hash."""
    return f"hash {value['Hash']}" if value.get("Hash") else str(value.get("Value", ""))
