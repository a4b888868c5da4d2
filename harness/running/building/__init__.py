"""Step 2 of a run: creates its environment, target, workload and fault plan, but starts nothing."""
