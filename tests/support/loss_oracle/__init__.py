"""Finds the event that lost a write from the real contents of simulated servers.

The product derives that event from replication ids and offsets. The oracle uses neither, so it can
grade the product's answers.
"""
