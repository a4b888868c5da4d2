"""Plot checking time against history length and client count, compared with Porcupine.

    python benchmarks/growth.py [--porcupine PROGRAM] [--out FILE] [--longest 10000000]

Histories have one register, with either unique writes or five values and compare-and-set. Clients
are always busy, and checks use one thread. Porcupine is measured if PROGRAM is its driver;
otherwise recorded timings are used. Needs `.[bench]`.
"""

import argparse
from pathlib import Path
from typing import Any

import matplotlib as mpl
from histories import generate_register_history
from linearizable import FIVE_VALUE_CAS, measure_check
from peer import Porcupine

mpl.use("svg")
from matplotlib import pyplot as plt

LENGTHS = (1_000, 10_000, 100_000, 1_000_000, 10_000_000)
# Porcupine's recorded seconds, by (values, clients) and history length. Each series stops where the
# next length exceeded 20 s or 8 GB.
PORCUPINE_RECORDED_S = {
    ("unique", 5): {1_000: 0.0021, 10_000: 0.058, 100_000: 18.3},
    ("unique", 10): {1_000: 0.063, 10_000: 2.3},
    ("five", 5): {1_000: 0.0015, 10_000: 0.055, 100_000: 5.1},
    ("five", 10): {1_000: 0.022, 10_000: 0.97},
}
PANELS: list[tuple[str, str, tuple[int, ...], int, dict[str, Any]]] = [
    ("unique", "every written value is unique", (5, 10, 20, 50, 100), 10_000_000, {}),
    ("five", "five values, compare-and-set", (5, 10, 20), 1_000_000, FIVE_VALUE_CAS),
]
COLOURS = {5: "#1b6ca8", 10: "#2a9d8f", 20: "#8a6fae", 50: "#c77d2e", 100: "#6b6b6b"}


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--porcupine", metavar="PROGRAM")
    parser.add_argument("--out", type=Path, default=Path("docs/images/growth.svg"))
    parser.add_argument("--longest", type=int, default=LENGTHS[-1])
    args = parser.parse_args()
    peer = Porcupine(args.porcupine) if args.porcupine else None
    plt.rcParams.update({"font.size": 10, "svg.hashsalt": "growth", "svg.fonttype": "none"})
    figure, axes = plt.subplots(1, 2, figsize=(11, 4.6), sharey=True)
    for axis, (values, title, clients, longest, more) in zip(axes, PANELS, strict=True):
        for c in clients:
            harness_seconds: dict[int, float] = {}
            porcupine_seconds = {} if peer else PORCUPINE_RECORDED_S.get((values, c), {})
            for n in (n for n in LENGTHS if n <= min(longest, args.longest)):
                history = generate_register_history(n, c, **more)
                result = measure_check(history, rounds=3)
                assert result.verdict == 1, result
                harness_seconds[n] = result.seconds
                if peer and len(porcupine_seconds) == LENGTHS.index(n):
                    took = peer.check(history).seconds
                    porcupine_seconds |= {n: took} if took else {}
                print(
                    f"{values} c{c} {n:,}: {result.seconds * 1e3:.2f} ms, {result.mb:.0f} MB, "
                    f"Porcupine {porcupine_seconds.get(n, '-')} s",
                    flush=True,
                )
            axis.plot(
                list(harness_seconds),
                list(harness_seconds.values()),
                "o-",
                ms=4,
                color=COLOURS[c],
                label=f"harness, {c} clients",
            )
            if porcupine_seconds:
                axis.plot(
                    list(porcupine_seconds),
                    list(porcupine_seconds.values()),
                    "s--",
                    ms=4,
                    color=COLOURS[c],
                    label=f"Porcupine, {c} clients",
                )
                axis.plot(
                    list(porcupine_seconds)[-1:],
                    list(porcupine_seconds.values())[-1:],
                    "x",
                    ms=11,
                    mew=2,
                    color=COLOURS[c],
                )
        axis.set(xscale="log", yscale="log", title=title, xlabel="operations on one register")
        axis.grid(alpha=0.3)
        axis.legend(fontsize=8, frameon=False)
    axes[0].set_ylabel("seconds of a check")
    figure.text(
        0.5,
        0.005,
        "×: the next length took more than 20 s or 8 GB; with 20 clients and "
        "more that is already the first one",
        ha="center",
        fontsize=9,
    )
    figure.tight_layout(rect=(0, 0.03, 1, 1))
    figure.savefig(args.out, metadata={"Date": None})


if __name__ == "__main__":
    main()
