"""Replays counterexamples on a fault-free server, to distinguish violations from model defects.

`step` is the entry point. It selects operations (`selection`), sends them to a fresh server
(`server`), compares the replies with the model and the recording (`comparison`), and stores the
result in the history. The checks read only that stored result (`checking.confirmation_results`).
"""
