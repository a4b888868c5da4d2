"""Searches over many simulated runs."""
