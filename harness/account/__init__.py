"""What happened in a run: which faults were active, who was primary, and which attempts succeeded.

Each fact is derived once from the history. Checks, attribution, plots and advice query this package
instead of reading raw events, so that they state the same figures. It reaches no verdicts.
"""
