"""Writes report.html, a self-contained page that explains a run, and other result formats.

The module `data` computes a JSON document from the files of a run, and `page` renders that document
with `templates/` and the SVG drawings of `drawings/`. The script in `viewer/` makes the page
interactive.
"""
