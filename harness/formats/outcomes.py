"""Reports the records whose outcome or result is open to interpretation."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

from harness.formats.assembly import Assembly
from harness.formats.layout import Alternative, FieldOptions
from harness.formats.names import word_of
from harness.formats.rows import Row


def unclear_outcomes(assembly: Assembly, rows: Sequence[Row]) -> list[Alternative]:
    """Add notes and warnings about the rows of one file. An update that merely did not succeed is
    taken as indeterminate; return the other reading, in which it definitely failed."""
    fields = rows[0].fields
    if not fields.has_events:
        _report_errors_and_empty_statuses(assembly, rows)
    if fields.roles.keys().isdisjoint(("status", "result")):
        return []
    unclear: dict[tuple[str, str], bool] = {}  # by field and word: whether an update has it
    unchecked = None
    for row in rows:
        if row.succeeded is False and row.outcome == "info" and row.error is None:
            unclear[fields.roles["status"][0], word_of(row.value("status"))] = True
        elif row.has_unclear_result:
            found = fields.roles["result"][0], word_of(row.value("result"))
            unclear[found] = unclear.get(found, False) or row.is_update
        elif word_of(row.f) in ("add", "append", "push") and not row.is_export:
            unchecked = unchecked or (row if row.value("result") is not None else None)
    if unchecked is not None:
        why = (
            "is not checked; to check it, record [argument, result] as the value of the completion"
        )
        assembly.warn(unchecked.line, f"the result of {unchecked.f} {why}")
    for name, word in list(unclear)[:3]:
        assembly.note(
            f"operations whose {name} is {word!r} are treated as having an unknown outcome"
        )
    of_updates = [found for found, is_update in unclear.items() if is_update]
    if not of_updates:
        return []
    name, word = of_updates[0]
    reason = (
        f"{name} is {word!r}, which does not indicate whether the operation took effect; pass "
        f"--outcome {quote(f'{word}=fail')} if such operations never take effect, or --outcome "
        f"{quote(f'{word}=info')} if they may"
    )
    outcomes = tuple((word, "fail") for _, word in of_updates)
    return [Alternative(FieldOptions(outcomes=outcomes), reason)]


def _report_errors_and_empty_statuses(assembly: Assembly, rows: Sequence[Row]) -> None:
    roles = rows[0].fields.roles
    failed = [row for row in rows if "error" in roles and row.error and row.outcome == "info"]
    if failed:
        assembly.note(
            f"{len(failed)} of {len(rows)} rows are treated as having an unknown outcome because "
            f"their {roles['error'][0]} field is set, for example to {failed[0].error!r}"
        )
    if "status" in roles and "transaction" not in roles:
        ended = (row for row in rows if "end" not in roles or row.value("end") is not None)
        empty = next((row for row in ended if row.outcome is None), None)
        if empty is not None:
            assembly.warn(
                empty.line, f"an empty {roles['status'][0]} field is treated as success (ok)"
            )
