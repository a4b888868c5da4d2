"""Checkers for histories that contain Redis commands and replies."""
