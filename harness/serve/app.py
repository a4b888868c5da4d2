"""Answers the requests of a browser: a list of runs, their files, a comparison, an archive."""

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
from harness.pipeline import UNFIT
from harness.report.overview import FIGURES, differences, tests
from harness.report.template import policy, rendered
from harness.results.listing import Entry
from harness.serve.index import Index
from harness.serve.live import news
from harness.serve.reports import Reports
from harness.serve.runs import FILTERS, Query, listed

BLOCK = 1 << 18  # bytes of an archive that are sent at once
REPORT = "report.html"


def headers(connect: str = "'none'") -> dict[str, str]:
    """Return what each answer says: no script runs but the viewer of this release, whatever a
    history might smuggle in, and it asks nobody but `connect`."""
    return {"Content-Security-Policy": policy(connect), "X-Content-Type-Options": "nosniff"}


class Files(StaticFiles):
    """The files of runs. What a browser would not show is shown as text."""

    def __init__(self, folder: Path) -> None:
        super().__init__(directory=folder)
        self._reports = Reports()

    async def get_response(self, path: str, scope: Any) -> Response:
        if Path(path).name == REPORT and scope["method"] in ("GET", "HEAD"):
            page = await run_in_threadpool(self._made, str(Path(path).parent))
            if page is not None:
                return HTMLResponse(page, headers=headers("'self'"))
        return await super().get_response(path, scope)

    def _made(self, path: str) -> str | None:
        """Return the page of the run in a folder, if its file does not do."""
        try:
            folder, found = self.lookup_path(path)
        except (OSError, ValueError):  # no name of a file
            return None
        return self._reports.page(Path(folder)) if found else None

    def file_response(self, *args: Any, **named: Any) -> Response:
        response = super().file_response(*args, **named)
        response.headers.update(headers())
        if Path(str(args[0])).suffix in (".jsonl", ".log", ".txt", ""):
            response.headers["Content-Type"] = "text/plain; charset=utf-8"
        return response


class Pages:
    """The pages about a results folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._index = Index(folder)

    def runs(self, request: Request) -> HTMLResponse:
        """List runs, see `Query`."""
        query = Query(request.query_params)
        every = self._index.entries()
        shown = listed(self._folder, every, query)

        def address(run: Entry) -> str:
            found = shown.searched is not None and f"#{urlencode({'search': query.get('q')})}"
            return f"/runs/{quote(run.path)}/{REPORT}{found or ''}"

        return _page(
            "runs.html.j2", listed=shown, query=query, address=address,
            choices={name: sorted({getattr(run, name) for run in every}) for name in FILTERS},
            follows=shown.searched is None and any(each.live for each in shown.live.values()),
        )  # fmt: skip

    def live(self, request: Request) -> Response:
        """Tell what is new in a run since the position `since` of its history. Without that, show
        the run."""
        path, since = str(request.path_params["path"]), request.query_params.get("since", "")
        folder = self._found(path)
        if not (since.isdecimal() and len(since) < 16):
            return RedirectResponse(f"/runs/{quote(path)}/{REPORT}")
        try:
            found = news(folder, int(since))
        except (HarnessError, *UNFIT) as e:
            raise HTTPException(503, "the files of this run cannot be read") from e
        return Response(
            msgspec.json.encode(found), media_type="application/json", headers=headers()
        )

    def _found(self, path: str) -> Path:
        """Return the folder of a run. The list is not asked: this is called every second."""
        with contextlib.suppress(OSError, ValueError):  # no name of a file
            folder = (self._folder / path).resolve()
            if folder.is_relative_to(self._folder) and (folder / "test.json").is_file():
                return folder
        raise HTTPException(404)

    def compare(self, request: Request) -> HTMLResponse:
        """Compare the runs that were ticked: the first one chosen with each other one."""
        chosen = request.query_params.getlist("run")
        by_path = {run.path: run for run in self._index.entries()}
        if len(chosen) < 2 or any(path not in by_path for path in chosen):
            raise HTTPException(400, "select at least two runs from the list to compare them")
        runs = [by_path[path] for path in reversed(chosen)]  # the list begins with the newest
        first, *others = (tests([run])[0] for run in runs)
        told = [differences(first, other)[0] for other in others]
        return _page("compare.html.j2", told=told, runs=runs, figures=FIGURES)

    async def archive(self, request: Request) -> StreamingResponse:
        """Send the folder of a run as a zip file."""
        path = str(request.path_params["path"])
        if path not in {run.path for run in self._index.entries()}:
            raise HTTPException(404)
        file = await run_in_threadpool(_zipped, self._folder / path)
        name = quote(path.replace("/", "-"))
        headers = {"Content-Disposition": f"attachment; filename*=UTF-8''{name}.zip"}
        close = BackgroundTask(file.close)
        return StreamingResponse(
            iter(partial(file.read, BLOCK), b""),
            media_type="application/zip",
            headers=headers,
            background=close,
        )


def _zipped(folder: Path) -> Any:
    # It is closed after the response; a large one goes to the disk.
    file = tempfile.SpooledTemporaryFile(max_size=1 << 24)  # noqa: SIM115
    # Files from before 1980, which the format does not know, get its first day.
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and not path.is_symlink():
                archive.write(path, Path(folder.name) / path.relative_to(folder))
    file.seek(0)
    return file


def _page(template: str, **data: Any) -> HTMLResponse:
    page = rendered(Path(__file__).with_name(template), connect="'self'", **data)
    return HTMLResponse(page, headers=headers("'self'"))


def application(folder: Path, hosts: Sequence[str]) -> Starlette:
    """Return the application for a results folder. `hosts`: names by which it may be called, so
    that no other site can have a browser ask it."""
    pages = Pages(folder)
    return Starlette(
        routes=[
            Route("/", pages.runs),
            Route("/compare", pages.compare),
            Route("/zip/{path:path}", pages.archive),
            Route("/live/{path:path}", pages.live),
            Mount("/runs", Files(folder)),
        ],
        middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=list(hosts))],
    )
