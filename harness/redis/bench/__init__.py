"""`harness bench`: benchmarks the reference against Redis and Valkey, as in the MemoryDB paper.

`servers` starts the processes, `measure` runs the load, `paper_comparison` compares the results
with those of the paper (SIGMOD 2024), and `page` renders them.
"""
