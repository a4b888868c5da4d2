"""Fuzzing (`harness hunt`): generates random runs and groups their failures."""
