"""Describes the stale primaries and the slot migrations that a run observed."""

from collections.abc import Iterator

from harness.history.results import MigrationSummary, Scope
from harness.wording.sentences import format_count, format_ms


def describe_observations(tested: Scope) -> Iterator[str]:
    """Yield a line for each kind of event that occurred."""
    if (seconds := tested.two_primaries_s) is not None:
        length = f"for at least {int(10 * seconds) / 10} s" if seconds >= 0.1 else "briefly"
        yield f"two primaries of one shard both served clients {length}"
    if tested.migrations is not None:
        yield _describe_migrations(tested.migrations)


def _describe_migrations(found: MigrationSummary) -> str:
    fewest = "" if found.min_slots == found.slots else f"{found.min_slots:,} to "
    moves, slots = format_count(found.moves, "move"), format_count(found.slots, "slot")
    clauses = [f"slot migration: {moves} of {fewest}{slots}"]
    if found.slowest_write_ms is None:
        clauses.append("no write to those slots was acknowledged meanwhile")
    else:
        writes = format_count(found.writes, "write")
        clauses += [
            f"{writes} meanwhile" if found.lost is None else f"{found.lost:,} of {writes} lost",
            f"slowest write {format_ms(found.slowest_write_ms)}",
        ]
    if found.unsuccessful:
        clauses.append(f"{format_count(found.unsuccessful, 'write')} did not succeed")
    return "; ".join(clauses)
