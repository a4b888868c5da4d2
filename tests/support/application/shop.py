"""The location and the test command of the sample application."""

import sys
from pathlib import Path

SHOP = Path(__file__).resolve().parents[2] / "shop"
SHOP_TEST_COMMAND = f"{sys.executable} -m pytest -q -p no:cacheprovider --confcutdir={SHOP} {SHOP}"
