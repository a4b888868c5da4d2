"""PostgreSQL with streaming replication, built only on the public interfaces of `harness`."""
