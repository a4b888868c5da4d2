"""Disk and clock faults for real processes, through an LD_PRELOAD library.

Static and Go binaries bypass the library. For their disk faults, a seccomp supervisor takes its
place, with the same commands and the same journal. The supervisor is also the default for a user's
database, whose system calls are unknown. Both sources are in harness/native/preload.

Modules:
    disk_clock_faults: Adds the disk and clock capabilities to an environment.
    binaries: Recognizes the programs that need the supervisor.
    control: Sends commands to the library.
    inspection: Reads the journal and the state of the files.
    declarations: Finds files outside the directories that a server is declared to use.
    dirty_ranges: Tracks the unsynced bytes of a file.
    journal: Parses the file operations that the library has recorded.
    audit: Finds changes that bypassed the library.
    power: Simulates a power loss by undoing unsynced writes.
"""
