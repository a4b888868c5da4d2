"""Generates commands from a server's COMMAND DOCS, without a model of their effects."""

from harness.plugins.fuzzers.differential.generation.grammar import Grammar, query_grammar
from harness.plugins.fuzzers.differential.generation.round import Round
from harness.plugins.fuzzers.differential.generation.scope import Command, Scope, Step
from harness.plugins.fuzzers.generation.scripts import inner_commands

__all__ = ["Command", "Grammar", "Round", "Scope", "Step", "inner_commands", "query_grammar"]
