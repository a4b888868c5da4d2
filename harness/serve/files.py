"""Serves the files of a results folder. Only the harness's own pages are sent as HTML."""

from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

from starlette.concurrency import run_in_threadpool
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.staticfiles import StaticFiles

from harness.report.template import policy
from harness.results.campaigns import PAGE, campaign_at
from harness.serve.confinement import stays_within
from harness.serve.reports import Reports

REPORT: Final = "report.html"
TEXT: Final = "text/plain; charset=utf-8"
MEDIA_TYPES: Final = {
    ".json": "application/json",
    **dict.fromkeys((".rdb", ".gz", ".xz", ".zip"), "application/octet-stream"),
}
START_OF_CONTENT: Final = b"<body><main>"  # as in base.html.j2
LINK_TO_LIST: Final = '<a class="way-back" href="/">← All runs</a>'.encode()


def headers(connect: str = "'none'") -> dict[str, str]:
    """Return the security headers for a response.

    They allow only this release's own JavaScript, whatever a history contains, and connections only
    to `connect`.
    """
    return {"Content-Security-Policy": policy(connect), "X-Content-Type-Options": "nosniff"}


class RunFiles(StaticFiles):
    """Serves pages with a link to the list, and other files as text, so browsers display them."""

    def __init__(self, folder: Path) -> None:
        super().__init__(directory=folder)
        self._folder = folder.resolve()
        self._reports = Reports()

    async def get_response(self, path: str, scope: Any) -> Response:
        if path.endswith(".html") and scope["method"] in ("GET", "HEAD"):
            page = await run_in_threadpool(self._page, path)
            if page is not None:
                return page
        return await super().get_response(path, scope)

    def _page(self, path: str) -> Response | None:
        """Return the response for one of the harness's pages; None for any other path."""
        try:
            file = (self._folder / path).resolve()
            if not self._is_page(file):
                return None
            if file.name == REPORT and stays_within(file.parent, self._folder, with_logs=True):
                generated = self._reports.page(file.parent)
                if generated is not None:
                    return _with_link_to_list(generated.encode(), "'self'")
            if file.name == PAGE and not file.exists() and campaign_at(file.parent):
                # A matrix or hunt writes its page at its end, but its reports already link to it.
                folder = file.parent.relative_to(self._folder)
                return RedirectResponse(f"/?{urlencode({'folder': folder})}")
            return _with_link_to_list(file.read_bytes(), "'none'") if file.is_file() else None
        except OSError, ValueError:  # unreadable, or not a valid file name
            return None

    def _is_page(self, file: Path) -> bool:
        """Return whether a file may be sent as HTML.

        The servers under test write the logs and disk files of a run, and choose their names.
        Within a run, the only pages are therefore its report and those of runs directly inside it.
        """
        if file.suffix != ".html" or not file.is_relative_to(self._folder):
            return False
        folders = [each for each in reversed(file.parents) if each.is_relative_to(self._folder)]
        are_runs = [(each / "test.json").exists() for each in folders]
        if not any(are_runs):
            return True
        return file.name == REPORT and all(are_runs[are_runs.index(True) :])

    def file_response(self, *args: Any, **named: Any) -> Response:
        response = super().file_response(*args, **named)
        response.headers.update(headers())
        response.headers["Content-Type"] = MEDIA_TYPES.get(Path(str(args[0])).suffix, TEXT)
        return response


def _with_link_to_list(page: bytes, connect: str) -> HTMLResponse:
    """Add the link to the list. A stored page lacks it, since it also works without a server."""
    linked = page.replace(START_OF_CONTENT, START_OF_CONTENT + LINK_TO_LIST, 1)
    return HTMLResponse(linked, headers=headers(connect))
