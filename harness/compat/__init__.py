"""Aliases and adapters that keep programs for earlier releases working.

Current code never imports this package. It is connected in two places: `harness/__init__.py`
installs the import hook of `imports`, and `harness.registry` finds `plugins` by entry point. When
you move or rename something that a release had, add a row to `old_names`, `old_members` or
`old_parameters`. Do not rename a parameter of a function that keeps its module and its name.
"""
