"""The on-disk state of an AZ, which `targets.memorydb_py.log.store` combines into one log.

- `records`: the encoding of a record.
- `segments`: the files that contain the records.
- `index`: the in-memory index of the records.
- `meta`: the term, the vote and the last trimmed record.
- `disk_writability`: whether the disk accepts writes.
- `format_conversion`, `recovery`: convert an older format and repair a broken record, at startup.
"""
