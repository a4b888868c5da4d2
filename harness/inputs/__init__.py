"""Parsers of user input, shared by all commands and options.

`quantities` parses durations, sizes and numbers; `addresses` and `credentials` parse servers and
logins; `files` decodes text files. `user_errors` locates errors in a user's own modules, and
`search_path` keeps a user's files from shadowing those of the harness.
"""
