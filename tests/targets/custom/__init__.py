"""Tests of the cluster that a test file describes."""
