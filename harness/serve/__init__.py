"""The web interface of `harness serve`, for browsing the runs in a results folder.

`app` handles requests, `files` serves the stored files, and `index` caches a summary of each run.
`runs` filters and groups the list, `matching` searches its words, `search` searches the histories,
and `campaigns` lists the matrices and hunts. `reports` regenerates reports written by other
releases, and `live` shows a run in progress.

Every response has a Content Security Policy that allows only this release's own JavaScript, by its
hash, so neither a history nor a foreign report can run other code. Only the list and the page of a
run in progress may make further requests, and only to this server.
"""
