"""Turns a recorded run into a verdict, a one-line headline and an exit code."""
