"""Queries that inspect Redis servers outside the workload; `RedisProbes` calls most of them.

Each probe returns an event for the history. The checkers decide what it means.
"""
