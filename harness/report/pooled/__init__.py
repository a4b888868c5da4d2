"""The one table in which every output compares runs.

`sample` reads a run, `figures` defines what is measured in it, and `table` pools those values with
`statistics`. `cells`, `notes` and `conditions` word the result, and `layout` arranges it for text,
Markdown and HTML. `stored` is its JSON form.
"""
