"""The parts of `targets.memorydb_py.log.client`: the connections of a node to the AZs
(`connections`, `azs`), what it asks the leader (`requests`), the entries that it follows
(`following`), and the other nodes (`peers`)."""
