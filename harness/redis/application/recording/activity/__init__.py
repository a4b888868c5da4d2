"""Summarizes the clients' activity during the single pass over a recording.

`tracker` receives every exchange and connection event, and passes the relevant events on to the
other modules. The result is the history event `ClientActivity`, which `checking.symptoms` checks.
"""
