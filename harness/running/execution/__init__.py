"""Step 3 of a run: starts the parts, runs the clients and faults, and records the history."""
