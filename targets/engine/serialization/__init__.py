"""Serialization of the data: RDB, DUMP payloads, rewritten AOFs and digests."""
