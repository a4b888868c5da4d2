"""Step 1 of a run: resolves the names in a spec and validates it, without side effects."""
