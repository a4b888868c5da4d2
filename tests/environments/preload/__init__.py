"""Tests of the LD_PRELOAD library that injects disk and clock faults.

They also cover how a simulated power loss undoes unsynced writes.
"""
