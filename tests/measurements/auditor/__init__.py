"""Recomputes the figures of a run from its history.jsonl and test.json.

This package follows the definitions in the manual, and imports only the standard library, so that
it cannot share a mistake with the code that it audits.
"""
