"""The symptoms by which a hunt recognizes the bugs of `harness.redis.track_record`.

Each function tests one violation, and the first paragraph of its docstring is the symptom that the
track record prints. A baseline accepts whatever matches, so a symptom must show the bug's mechanism
at the nodes and the time of that violation. It is not enough that the bug occurred in the same run.
"""
