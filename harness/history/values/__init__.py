"""Interprets the values, errors and times of single operations."""
