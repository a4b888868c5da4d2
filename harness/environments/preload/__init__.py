"""Disks and clocks of real processes, by a library that they load first (harness/native/preload).

`machines` gives an environment the capabilities, `orders` speaks to the library, `journal` reads
what it has recorded, `audit` finds what bypassed it, and `power` undoes what was not synced.
"""
