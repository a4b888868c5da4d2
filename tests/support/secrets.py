"""Runs the harness with secrets, and searches its files and output for them."""

import os
import string
import sys
from pathlib import Path

from tests.support.runs.warm import run_warm

CANARY = "Zq7Canary"  # the start of every secret, so that a shortened secret is found too


def tokens(rng) -> list[str]:
    """Return a new secret in each known format. Its secret parts begin and end with `Zq7`."""

    def word(length, characters=string.ascii_letters + string.digits):
        return f"Zq7{''.join(rng.choices(characters, k=length - 6))}Zq7"

    prefixes = "sk_live_ rk_test_ whsec_ ghp_ github_pat_ glpat- AIza xoxb- sk- hf_ npm_ pypi- hvs."
    key, lines = "RSA PRIVATE" + " KEY-----", "\n".join(word(64) for _ in range(3))
    return [
        *(prefix + word(rng.randint(50, 120)) for prefix in prefixes.split()),
        "AKIA" + word(16, string.ascii_uppercase).upper(),
        f"SG.{word(22)}.{word(43)}",
        "eyJ" + f"hbGciOiJIUzI1NiJ9.{word(60)}.{word(43)}",
        "https://hooks.slack" + f".com/services/T0/B0/{word(24)}",
        f"-----BEGIN {key}\n{lines}\n-----END {key}",
        f"postgres://app:{word(12)}@db:5432/shop",
        f"redis://:{word(8)}/@{word(8)}@db",
        f"https://{word(32)}@sentry.example/1",
    ]


def harness(folder, *args, **variables):
    """Run the command in `folder`, and store what it prints there."""
    env = os.environ | {"GITHUB_STEP_SUMMARY": str(folder / "job-summary.md")} | variables
    done = run_warm([sys.executable, "-m", "harness", *args], cwd=folder, env=env)
    with (folder / "printed.txt").open("a") as printed:
        printed.write(done.stdout + done.stderr)
    return done


def files_with_a_secret(folder: Path):
    files = [path for path in folder.rglob("*") if path.is_file()]
    return [str(p.relative_to(folder)) for p in files if CANARY.encode() in p.read_bytes()]
