"""What only a simulation can do: inspect all processes at one instant, and act inside them.

`inspector` collects the parts of the running processes. `log_observer` and `node_observer` check
the global invariants in `rules` on those parts, as TigerBeetle's state checker does.
`legal_actions` lists what the parts may do at any time, for the fault `buggify`.

The observers only read. They send no message, set no timer and use no random number, so a seed
produces the same run with and without them.
"""
