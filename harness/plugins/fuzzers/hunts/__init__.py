"""What a hunt learns from the runs of the fuzzers, and carries from one run to the next."""
