"""report.html, one self-contained file that explains a run, and the other formats of results.

`data` computes a JSON document from the files of a run, and `page` renders it with `templates/` and
the SVG of `drawings/`. The script in `viewer/` makes the page interactive.
"""
