"""What an AZ has on its disk: `records` in `segments`, of which `index` knows the places, and
`meta`, the term, the vote and the base. `targets.memorydb_py.log.store` makes one log of them.
At a start, `migration` converts an earlier format and `recovery` handles a broken record."""
