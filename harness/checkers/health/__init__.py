"""Checkers for crashes, availability, recovery and latency."""
