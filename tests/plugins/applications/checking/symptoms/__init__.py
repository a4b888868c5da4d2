"""Tests of the client-side checks, on synthetic recordings."""
