"""Systems under test."""

# Importing `harness` installs the aliases for this package's renamed modules.
import harness  # noqa: F401
