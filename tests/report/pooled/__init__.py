"""Tests of the pooled table."""
