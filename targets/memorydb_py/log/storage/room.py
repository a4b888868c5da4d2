"""Whether a disk takes writes. While it takes none, an AZ accepts no records and does not lead."""

from __future__ import annotations

from harness.host import Disk

PROBE = "probe"
_PROBE_BYTES = 4096


class Room:
    """`refused`: the error of the last write, if it failed. Only a write of records, or a probe of
    some size, shows that there is room again: the file `meta` may still fit when they don't."""

    def __init__(self, disk: Disk) -> None:
        self.refused: str | None = None
        self._disk = disk

    def note(self, error: OSError) -> None:
        """Note that a write has failed."""
        self.refused = error.strerror or str(error)

    def is_there(self) -> bool:
        """Return whether the disk takes writes; after a failed one this is tried."""
        if self.refused is not None:
            try:
                try:
                    self._disk.append(PROBE, bytes(_PROBE_BYTES))
                finally:  # a partial probe would take the space that `meta` needs
                    self._disk.remove(PROBE)
            except OSError:
                return False
            self.refused = None
        return True
