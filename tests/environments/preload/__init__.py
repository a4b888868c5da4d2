"""Tests of the preload library, and of the rollback of its journal after a power loss."""
