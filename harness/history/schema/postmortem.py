"""The part of results.json that shows what a failure's faults left on the nodes."""

import msgspec


class NodeFinding(msgspec.Struct, frozen=True, kw_only=True):
    """A damaged file, or an error in a log.

    Attributes:
        subject: The name of the file, or `logged`.
    """

    node: str
    subject: str
    text: str


class Aftermath(msgspec.Struct, frozen=True, kw_only=True):
    """The files that one fault damaged, and the errors that first appeared after it.

    Attributes:
        heading: Names the fault, and says whether it damaged any file.
        copies: The folders, relative to the run's folder, that keep the damaged files.
    """

    heading: str
    findings: tuple[NodeFinding, ...] = ()
    copies: tuple[str, ...] = ()
