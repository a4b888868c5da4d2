"""Formats the output of the commands, for terminals, pipes and files.

`screen` lays out text for a terminal, and `text` has the progress line. `verdict` prints the
verdict of one run, and `results` writes finished runs as text, JSON, JUnit XML or Markdown.
`checks` has the output of `harness check`, and `hunts` the output of `harness hunt` and `harness
selftest`.
"""
