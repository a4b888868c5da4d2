"""The HTTP routes of `harness serve`: the list of runs, their files, comparisons and archives."""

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

from harness.errors import HarnessError
from harness.pipeline import WORKLOAD_MISMATCH_ERRORS
from harness.report.pooled.layout import lay_out
from harness.report.pooled.table import Scenario, Table, pool_row
from harness.report.regressions import differences
from harness.report.template import rendered
from harness.results.campaigns import PAGE
from harness.results.listing import Entry
from harness.serve.campaigns import campaigns_in
from harness.serve.confinement import stays_within
from harness.serve.files import REPORT, RunFiles, headers
from harness.serve.index import Index
from harness.serve.live import update_since, with_state
from harness.serve.runs import Query, filter_choices, list_page

CHUNK_BYTES = 1 << 18  # the size of the chunks in which an archive is streamed


class Pages:
    """The request handlers for a results folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.resolve()
        self._index = Index(self._folder)

    def _entries(self) -> list[Entry]:
        return [with_state(run, self._folder) for run in self._index.entries()]

    def runs(self, request: Request, notice: str = "") -> HTMLResponse:
        """List the runs; see `Query` for the parameters."""
        query = Query(request.query_params)
        all_runs = self._entries()
        shown = list_page(self._folder, all_runs, query)

        def address(run: Entry) -> str:
            """Return the URL of a run's report, filtered to the operations that a search found."""
            if shown.searched is None:
                return _report_url(run)
            return f"{_report_url(run)}#{urlencode(shown.searched.filters[run.path])}"

        return _render_response(
            "runs.html.j2",
            listed=shown,
            query=query,
            notice=notice,
            selected=request.query_params.getlist("run"),
            address=address,
            choices=filter_choices(all_runs),
            campaigns=campaigns_in(self._folder, all_runs),
            campaign_url=lambda campaign: f"/runs/{quote(campaign.path)}/{PAGE}",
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
            if stays_within(folder, self._folder) and (folder / "test.json").is_file():
                return folder
        raise HTTPException(404)

    def compare(self, request: Request) -> HTMLResponse:
        """Compare the oldest of the selected runs with each of the others."""
        selected = set(request.query_params.getlist("run"))
        runs = [run for run in reversed(self._entries()) if run.path in selected]
        if len(runs) < len(selected):
            return self.runs(request, "A selected run is no longer in the results folder.")
        if len(runs) < 2:
            return self.runs(request, "Select at least two runs to compare them.")
        rows = [pool_row(f"run {n}", [run], self._folder) for n, run in enumerate(runs, 1)]
        return _render_response(
            "compare.html.j2",
            runs=runs,
            changes=[differences(rows[0].samples, other.samples) for other in rows[1:]],
            layout=lay_out(Table([Scenario("", rows)])),
            address=_report_url,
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


def _report_url(run: Entry) -> str:
    return f"/runs/{quote(run.path)}/{REPORT}"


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
