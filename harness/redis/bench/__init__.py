"""`harness bench`: benchmarks the reference MemoryDB against Redis and Valkey.

`servers` starts the processes, `measure` runs the load, `paper_comparison` compares the results
with those of the MemoryDB paper (SIGMOD 2024), and `page` renders them.
"""
