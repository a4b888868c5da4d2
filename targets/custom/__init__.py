"""The cluster that the table `[database]` of a test file describes; see docs/guides/my-database.md.

`templates` expands placeholders, `steps` executes administrative requests, `target` operates the
cluster, and `resp` adds the Redis client.
"""
