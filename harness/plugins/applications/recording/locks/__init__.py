"""Finds the acquisitions of a lock whose leases overlap, in one pass over a recording.

`connection` passes each command to `commands` or `script_calls`, which translate it into `effects`.
`tracker` applies the effects to the `leases` of each key, and `summary` decides the overlaps.
"""
