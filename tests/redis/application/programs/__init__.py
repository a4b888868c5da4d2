"""Random applications, generated from a server's COMMAND DOCS, that must never be invalid."""
