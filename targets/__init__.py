"""Systems under test."""

# Importing it keeps the old names of this package's modules working.
import harness  # noqa: F401
