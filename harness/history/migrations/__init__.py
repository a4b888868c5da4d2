"""Upgrades runs stored by earlier releases to the current format as they are read.

Checkers, reports and replays therefore handle only the current format. Files are never rewritten,
because the folder may be read-only or shared with other releases.

Modules:
    records: Converts test.json, and identifies the release that made a run.
    history_lines: Converts the lines of a history before they are decoded.
    derived_events: Derives the events that were recorded in another form.
    evidence: Reports the evidence that a run did not record.
    summaries: Completes the summary in results.json.

`harness.inputs.name_migrations` finds the built-in classes that were renamed or moved. It is in a
lower layer, because the registry needs it. docs/reference/formats.md lists the formats and explains
how to add one.
"""
