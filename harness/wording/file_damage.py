"""Words what a power failure did to a file, and the call that would have prevented it."""

from harness.history.event_types.damaged_files import FileDamaged, MissingCall
from harness.wording.sentences import format_count, join_with_and


def describe_damage(damage: FileDamaged, *, is_loss: bool = False) -> str:
    """Return a text such as `written but not synced; now empty (9 bytes lost); missing: …`.

    Args:
        is_loss: Whether the text explains a lost write or a wrong read, rather than an outage.
    """
    clauses = [_what_happened(damage), _state(damage)]
    if damage.trimmed and not damage.overwritten:
        files = join_with_and(list(damage.trimmed))
        clauses.append(f"{damage.node} trimmed or replaced {files} before this file was durable")
    if calls := [_call(each, damage) for each in damage.missing]:
        clauses.append(f"{_label(damage, is_loss)}: {', and '.join(calls)}")
    return "; ".join(filter(None, clauses))


def _label(damage: FileDamaged, is_loss: bool) -> str:
    """A correct server is also interrupted before a sync, even one that covers several writes."""
    has_several = damage.waiting_writes > 1
    if damage.shows_omission or (has_several and is_loss):
        return "missing"
    return f"awaited by {damage.waiting_writes:,} writes" if has_several else "not yet completed"


def _call(call: MissingCall, damage: FileDamaged) -> str:
    if call == "directory-sync":
        return f"fsync of the directory after the {damage.undone or 'change'}"
    return "fsync of the file" if call == "file-sync" else "fsync before the rename"


def _what_happened(damage: FileDamaged) -> str:
    source = f" from {damage.renamed_from}" if damage.renamed_from else ""
    if damage.undone is not None:
        change = {"creation": "created", "rename": f"renamed{source}", "removal": "removed"}
        if damage.missing != ("directory-sync",):
            return f"{change[damage.undone]}, but neither its data nor its directory was synced"
        return f"{change[damage.undone]}, but its directory was not synced"
    if "sync-before-rename" in damage.missing:
        return f"renamed{source} before its data was synced"
    change_of_data = "overwritten in place" if damage.overwritten else "written"
    if _has_grown(damage):
        change_of_data = "truncated and written" if damage.size_before else "truncated"
    if damage.sync_failed:
        return f"{change_of_data}, but its sync had failed"
    return f"{change_of_data} but {'never' if damage.never_synced else 'not'} synced"


def _has_grown(damage: FileDamaged) -> bool:
    """Only an undone truncation makes a file longer."""
    return (damage.size_after or 0) > (damage.size_before or 0)


def _state(damage: FileDamaged) -> str:
    if damage.size_after is None:
        lost = f" ({format_count(damage.size_before, 'byte')} lost)" if damage.size_before else ""
        return f"now gone{lost}"
    if damage.undone == "removal":
        return "now back again"
    if damage.undone is not None:
        sizes = (
            f" ({format_count(damage.size_after, 'byte')} instead of {damage.size_before or 0:,})"
        )
        return "now the earlier file again" + (
            sizes if damage.size_after != damage.size_before else ""
        )
    if _has_grown(damage):
        size = format_count(damage.size_after, "byte")
        return f"now {size} with earlier contents, instead of {damage.size_before or 0:,}"
    parts = []
    if damage.lost_bytes and not damage.size_after:
        parts.append(f"now empty ({format_count(damage.lost_bytes, 'byte')} lost)")
    elif damage.lost_bytes:
        total = f" of {damage.size_before:,}" if damage.size_before else ""
        parts.append(f"lost its last {format_count(damage.lost_bytes, 'byte')}{total}")
    if damage.zeros:
        parts.append(f"now ends with {format_count(damage.zeros, 'zero byte')}")
    if damage.reverted_bytes:
        at = "" if damage.reverted_at is None else f" from offset {damage.reverted_at:,}"
        parts.append(f"{format_count(damage.reverted_bytes, 'byte')}{at} reverted to old contents")
    return ", ".join(parts) + (" (a torn write)" if damage.torn and parts else "")
