"""What the nodes are asked when the faults are over, and what is asked of them all the time.

`recovery` waits until they serve again, `gone` says who is meant to be away, `copies` and `streams`
compare what they hold, `owners` which slots they think to own, `clocks` how their clocks go. Each
returns an event for the history and judges nothing.
"""
