"""Aliases and adapters that keep programs written for earlier releases working.

Current code never imports this package directly. It is connected in two places:
`harness/__init__.py` installs the import hook in the module `imports`, and `harness.registry` loads
the module `plugins` by entry point.

When you move or rename a public module, class or function, add an entry to the tables in
`old_names` and `old_parameters`. A renamed method stays in its class as a deprecated method. Do not
rename a parameter of a method, or of a function that keeps its module and its name.
"""
