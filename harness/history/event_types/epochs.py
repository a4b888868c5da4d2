"""The period for which one process is a primary, as polls or the positions of writes show it."""

import msgspec


class Epoch(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A period in which one server process was a primary with one replication id.

    Attributes:
        node: The name through which the first write reached the process.
        aliases: Other names that led to the process, such as a reader endpoint.
        process: The `run_id` of the process; empty if the server has none.
        history: The replication id.
        since: When the epoch was first observed, in ns.
        until: When the epoch was last observed, in ns.
        parent: The replication id of the history that this epoch continues, if it reported one.
        fork: The last offset of the parent's history that this epoch contains.
        began_empty: Whether the node had no data before the epoch's first write.
        has_whole_aof: Whether the process loaded all writes of the previous epoch from its AOF.
        snapshot: Which snapshot of the previous epoch the process loaded, counted from 1; 0 for the
            snapshot with which that epoch began, and None if it was not measured.
        is_final: Whether the final read went to this epoch.
    """

    node: str
    shard: str
    process: str = ""
    history: str
    since: int
    until: int
    parent: str | None = None
    fork: int | None = None
    began_empty: bool = False
    has_whole_aof: bool = False
    snapshot: int | None = None
    is_final: bool = False
    aliases: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        return self.node, *self.aliases
