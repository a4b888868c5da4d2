"""The types of violation: a stable id for each, and the templates of all their wording."""

from harness.violations.table import (
    RANKS,
    TYPES,
    Rank,
    ViolationType,
    format_violation_count,
    type_of,
)

__all__ = ["RANKS", "TYPES", "Rank", "ViolationType", "format_violation_count", "type_of"]
