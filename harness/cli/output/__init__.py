"""What the commands print and write.

`screen` lays out text for a terminal, and `text` has the progress line. `verdict` prints the
verdict of one run, and `results` writes finished runs as text, JSON, JUnit XML or Markdown.
`checks` and `hunts` are the output of `harness check`, and of `harness hunt` and `selftest`.
"""
