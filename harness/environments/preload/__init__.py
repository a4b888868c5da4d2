"""Disk and clock faults for real processes, through an LD_PRELOAD library.

The source of the library is in harness/native/preload.

Modules:
    disk_clock_faults: Adds the disk and clock capabilities to an environment.
    control: Sends commands to the library.
    journal: Parses the file operations that the library has recorded.
    audit: Finds changes that bypassed the library.
    power: Simulates a power loss by undoing unsynced writes.
"""
