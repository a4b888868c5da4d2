"""Named streams of random numbers.

Every component of a run uses its own stream, derived from the run's seed and a name. Removing one
fault or one client therefore does not change the random choices of the others. The names are:

- `world`: the simulator's configuration.
- `faults`: the fault plan.
- `workers`: the choice of the next free worker.
- `client/3`: the operations of worker 3.
- `framing/3`: how worker 3 writes its requests to the socket.
- `replica-reader/n2`: the times at which replica n2 is sampled.
- `link/n1>n2`, `disk/n1`, `process/n1/2`: the components of a simulation.
"""

import random


def stream(seed: int | str, name: str) -> random.Random:
    """Return the random generator for a seed and a stream name.

    Its sequence is the same on every machine and Python version.
    """
    return random.Random(f"{seed}/{name}")
