"""Checks a history file against a model that the user chose: `harness check --model`."""
