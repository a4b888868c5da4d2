"""What a hunt carries from one run of a fuzzer to the next."""
