"""A broken system and its correct twin for every check that can fail a build."""
