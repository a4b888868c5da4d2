"""Tests of the preloaded library, and of what undoes its journal."""
