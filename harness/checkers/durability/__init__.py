"""Checkers that detect and measure lost writes."""
