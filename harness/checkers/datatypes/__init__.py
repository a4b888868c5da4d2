"""Checkers for sets, counters, queues, locks, bank accounts, TTLs and transactions."""
