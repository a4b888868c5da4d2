"""The connection and last reported status of each AZ, as a node's log client sees them."""

from targets.memorydb_py.log.messages import Message
from targets.memorydb_py.log.wire import Connection


class RemoteAz:
    """A node's view of one AZ.

    Attributes:
        term, leads: The leadership status that the AZ last reported.
        fresh: Whether the AZ leads or has recent contact with a leader.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.connection: Connection | None = None
        self.term = 0
        self.leads = False
        self.fresh = False

    @property
    def is_connected(self) -> bool:
        return self.connection is not None and self.connection.open

    def send(self, message: Message) -> None:
        """Send a message to this AZ, or drop the message if the AZ is not connected."""
        if self.connection is not None:
            self.connection.send(message)
