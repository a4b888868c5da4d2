"""Disk and clock faults for real processes, through an LD_PRELOAD library (harness/native/preload).

Modules:
    machines: Adds the disk and clock capabilities to an environment.
    control: Sends commands to the library.
    journal: Parses the file operations that the library has recorded.
    audit: Finds changes that bypassed the library.
    power: Simulates a power loss by undoing unsynced writes.
"""
