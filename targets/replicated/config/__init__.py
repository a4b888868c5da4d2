"""Reads a user's redis.conf and sentinel.conf, and makes them harmless.

No server receives the user's file. It receives a copy of the directives that are known to name no
address, path or password, so neither its log nor its rewritten configuration can contain one.
"""
