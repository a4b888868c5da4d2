"""Checkers that look for lost writes."""
