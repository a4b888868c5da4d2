"""Compares the record of a power failure with the files before and after it."""

from collections.abc import Mapping

from harness.history.event_types.damaged_files import FileDamaged


def assert_record_matches(
    damage: Mapping[str, FileDamaged], before: Mapping[str, bytes], after: Mapping[str, bytes]
) -> None:
    """Assert that the events name every file that differs, and describe it truthfully."""
    differing = {name for name in {*before, *after} if before.get(name) != after.get(name)}
    returned = {each.renamed_from for each in damage.values()} - set(before)
    assert differing <= {*damage, *returned}
    for name, event in damage.items():
        sizes = [len(files[name]) if name in files else None for files in (before, after)]
        assert [event.size_before, event.size_after] == sizes, event
        assert ("directory-sync" in event.missing) == (event.undone is not None), event
        assert (event.undone == "removal") == (name not in before), event
        if event.undone is None:
            _assert_contents_match(event, before[name], after[name])


def _assert_contents_match(event: FileDamaged, before: bytes, after: bytes) -> None:
    size = len(after) - event.zeros
    assert after[size:] == bytes(event.zeros), event
    assert event.lost_bytes == max(0, len(before) - size), event
    changed = [at for at in range(min(size, len(before))) if before[at] != after[at]]
    assert len(changed) <= event.reverted_bytes <= size, event
    if changed:
        assert event.reverted_at is not None, event
        assert event.reverted_at <= changed[0], event
    assert event.lost_bytes or event.reverted_bytes or len(after) > len(before), event
