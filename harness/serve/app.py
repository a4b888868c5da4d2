"""The HTTP routes of `harness serve`: the list of runs, their files, comparisons and archives."""

from __future__ import annotations

import contextlib
import tempfile
import zipfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from harness.errors import HarnessError
from harness.pipeline import WORKLOAD_MISMATCH_ERRORS
from harness.report.pooled.layout import lay_out
from harness.report.pooled.table import Scenario, Table, pool_row
from harness.report.regressions import differences
from harness.report.template import policy, rendered
from harness.results.listing import Entry
from harness.serve.index import Index
from harness.serve.live import update_since
from harness.serve.reports import Reports
from harness.serve.runs import FILTERS, Query, list_page

CHUNK_BYTES = 1 << 18  # the size of the chunks in which an archive is streamed
REPORT = "report.html"


def headers(connect: str = "'none'") -> dict[str, str]:
    """Return the security headers for a response.

    They allow only this release's own JavaScript, whatever a history contains, and connections only
    to `connect`.
    """
    return {"Content-Security-Policy": policy(connect), "X-Content-Type-Options": "nosniff"}


class RunFiles(StaticFiles):
    """Serves the files of runs. Histories and logs are sent as text, so browsers display them."""

    def __init__(self, folder: Path) -> None:
        super().__init__(directory=folder)
        self._reports = Reports()

    async def get_response(self, path: str, scope: Any) -> Response:
        if Path(path).name == REPORT and scope["method"] in ("GET", "HEAD"):
            page = await run_in_threadpool(self._generated_page, str(Path(path).parent))
            if page is not None:
                return HTMLResponse(page, headers=headers("'self'"))
        return await super().get_response(path, scope)

    def _generated_page(self, path: str) -> str | None:
        """Return a generated page for the run at `path`; None to serve its report.html."""
        try:
            folder, found = self.lookup_path(path)
        except OSError, ValueError:  # not a valid file name
            return None
        return self._reports.page(Path(folder)) if found else None

    def file_response(self, *args: Any, **named: Any) -> Response:
        response = super().file_response(*args, **named)
        response.headers.update(headers())
        if Path(str(args[0])).suffix in (".jsonl", ".log", ".txt", ""):
            response.headers["Content-Type"] = "text/plain; charset=utf-8"
        return response


class Pages:
    """The request handlers for a results folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._index = Index(folder)

    def runs(self, request: Request) -> HTMLResponse:
        """List the runs; see `Query` for the parameters."""
        query = Query(request.query_params)
        all_runs = self._index.entries()
        shown = list_page(self._folder, all_runs, query)

        def address(run: Entry) -> str:
            """Return the URL of a run's report, with the search text if histories matched it."""
            found = shown.searched is not None and f"#{urlencode({'search': query.get('q')})}"
            return f"/runs/{quote(run.path)}/{REPORT}{found or ''}"

        return _render_response(
            "runs.html.j2",
            listed=shown,
            query=query,
            address=address,
            choices={name: sorted({getattr(run, name) for run in all_runs}) for name in FILTERS},
            follows=shown.searched is None and any(each.live for each in shown.live.values()),
        )

    def live(self, request: Request) -> Response:
        """Return a running test's updates from the history index in the parameter `since`.

        If that parameter is missing or invalid, redirect to the run's report.
        """
        path, since = str(request.path_params["path"]), request.query_params.get("since", "")
        folder = self._run_folder(path)
        if not (since.isdecimal() and len(since) < 16):
            return RedirectResponse(f"/runs/{quote(path)}/{REPORT}")
        try:
            update = update_since(folder, int(since))
        except (HarnessError, *WORKLOAD_MISMATCH_ERRORS) as e:
            raise HTTPException(503, "the files of this run cannot be read") from e
        return Response(
            msgspec.json.encode(update), media_type="application/json", headers=headers()
        )

    def _run_folder(self, path: str) -> Path:
        """Return the folder of a run, or raise a 404 error.

        Live pages poll every second, so this method checks the path directly instead of scanning
        the index.
        """
        with contextlib.suppress(OSError, ValueError):  # not a valid file name
            folder = (self._folder / path).resolve()
            if folder.is_relative_to(self._folder) and (folder / "test.json").is_file():
                return folder
        raise HTTPException(404)

    def compare(self, request: Request) -> HTMLResponse:
        """Compare the oldest of the selected runs with each of the others."""
        selected = request.query_params.getlist("run")
        by_path = {run.path: run for run in self._index.entries()}
        if len(selected) < 2 or any(path not in by_path for path in selected):
            raise HTTPException(400, "select at least two runs from the list to compare them")
        runs = [by_path[path] for path in reversed(selected)]  # the list begins with the newest
        rows = [pool_row(f"run {n}", [run], self._folder) for n, run in enumerate(runs, 1)]
        return _render_response(
            "compare.html.j2",
            runs=runs,
            changes=[differences(runs[:1], [other]) for other in runs[1:]],
            layout=lay_out(Table([Scenario("", rows)])),
            address=lambda run: f"/runs/{quote(run.path)}/{REPORT}",
        )

    async def archive(self, request: Request) -> StreamingResponse:
        """Send the folder of a run as a zip file."""
        path = str(request.path_params["path"])
        if path not in {run.path for run in self._index.entries()}:
            raise HTTPException(404)
        file = await run_in_threadpool(_zip_folder, self._folder / path)
        name = quote(path.replace("/", "-"))
        headers = {"Content-Disposition": f"attachment; filename*=UTF-8''{name}.zip"}
        close = BackgroundTask(file.close)
        return StreamingResponse(
            iter(partial(file.read, CHUNK_BYTES), b""),
            media_type="application/zip",
            headers=headers,
            background=close,
        )


def _zip_folder(folder: Path) -> Any:
    # The file is closed after the response. A large archive spills to disk.
    file = tempfile.SpooledTemporaryFile(max_size=1 << 24)  # noqa: SIM115
    # ZIP cannot represent dates before 1980, so they are clamped.
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and not path.is_symlink():
                archive.write(path, Path(folder.name) / path.relative_to(folder))
    file.seek(0)
    return file


def _render_response(template: str, **data: Any) -> HTMLResponse:
    page = rendered(Path(__file__).with_name(template), connect="'self'", **data)
    return HTMLResponse(page, headers=headers("'self'"))


def application(folder: Path, hosts: Sequence[str]) -> Starlette:
    """Return the ASGI application for a results folder.

    Args:
        hosts: The accepted values of the Host header. The restriction protects against DNS
            rebinding.
    """
    pages = Pages(folder)
    return Starlette(
        routes=[
            Route("/", pages.runs),
            Route("/compare", pages.compare),
            Route("/zip/{path:path}", pages.archive),
            Route("/live/{path:path}", pages.live),
            Mount("/runs", RunFiles(folder)),
        ],
        middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts))],
    )
