"""Measure how far the checker scales on five-valued registers with compare-and-set.

    python benchmarks/grid.py [--longest 1000000] [--seeds 1]

Clients are always busy; 1 % and 5 % of the writes have an unknown outcome. Each table cell shows
the time of a single-threaded check with the default budget, the memory growth, and the verdict.
With several seeds it shows the slowest run. Needs `.[bench]`.
"""

import argparse

from histories import generate_register_history
from linearizable import FIVE_VALUE_CAS, measure_check

from harness.checkers.linearizability.outcome import default_budget

CLIENTS = (5, 10, 20, 50)
VERDICT_NAMES = {1: "valid", 0: "invalid", -1: "unknown"}


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--longest", type=int, default=1_000_000)
    parser.add_argument("--seeds", type=int, default=1)
    args = parser.parse_args()
    lengths = [n for n in (1_000, 10_000, 100_000, 1_000_000) if n <= args.longest]
    print(f"{'unknown':>8}{'operations':>12}" + "".join(f"{f'c{c}':>42}" for c in CLIENTS))
    for unknown in (0.01, 0.05):
        for n in lengths:
            cells = []
            for clients in CLIENTS:
                runs = []
                for seed in range(1, args.seeds + 1):
                    history = generate_register_history(
                        n, clients, unknown=unknown, seed=seed, **FIVE_VALUE_CAS
                    )
                    result = measure_check(
                        history, rounds=1, configurations=default_budget(n).configurations
                    )
                    assert result.verdict != 0, "a linearizable history was refuted"
                    runs.append(result)
                worst = max(runs, key=lambda r: (r.verdict < 0, r.seconds))
                verdict_name = VERDICT_NAMES[worst.verdict] + (
                    f" ({worst.how})" if worst.verdict < 0 else ""
                )
                cells.append(f"{worst.seconds * 1e3:,.1f} ms {worst.mb:,.0f} MB {verdict_name}")
            print(f"{unknown:>8.0%}{n:>12,}" + "".join(f"{c:>42}" for c in cells), flush=True)


if __name__ == "__main__":
    main()
