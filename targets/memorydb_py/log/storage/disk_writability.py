"""Tracks whether the disk accepts writes. An AZ with a failing disk cannot store or lead."""

from harness.host import Disk

PROBE_FILE = "probe"
_PROBE_BYTES = 4096


class DiskWritability:
    """Whether the disk is writable.

    Only a successful record write or probe clears an error: the small `meta` file may still fit on
    a disk that has no space for records.

    Attributes:
        refused: The error message of the last write if it failed, otherwise None.
    """

    def __init__(self, disk: Disk) -> None:
        self.refused: str | None = None
        self._disk = disk

    def record_write_failure(self, error: OSError) -> None:
        """Note that a write has failed."""
        self.refused = error.strerror or str(error)

    def is_writable(self) -> bool:
        """Return whether the disk accepts writes, probing it if the last write failed."""
        if self.refused is not None:
            try:
                try:
                    self._disk.append(PROBE_FILE, bytes(_PROBE_BYTES))
                finally:  # a partly written probe file would take the space that `meta` needs
                    self._disk.remove(PROBE_FILE)
            except OSError:
                return False
            self.refused = None
        return True
