"""Summarizes the clients' activity during the single pass over a recording.

`connection` receives the exchanges and events of a connection, and passes them on to the other
modules. `tracker` assembles the history event `ClientActivity`, which `checking.symptoms` checks.
"""
