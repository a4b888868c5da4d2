"""The cache of compiled templates never changes a page, and never prevents one."""

from __future__ import annotations

import errno
from pathlib import Path

import jinja2
import pytest

from harness.report import template


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    (tmp_path / "page.j2").write_text("<p>{{ text }}")
    return tmp_path / "page.j2"


def render_in_new_environment(page: Path) -> str:
    environment = template._jinja_environment.__wrapped__(page.parent)
    return environment.get_template(page.name).render(text="<\u202e")


def test_a_cached_template_renders_the_same_page_until_it_changes(
    page: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = render_in_new_environment(page)
    assert first.startswith("<p>&lt;\\")
    with monkeypatch.context() as patch:
        patch.delattr(jinja2.Environment, "compile")
        assert render_in_new_environment(page) == first
    page.write_text("changed")
    assert render_in_new_environment(page) == "changed"


@pytest.mark.parametrize("call", ["os.mkdir", "tempfile.NamedTemporaryFile"])
def test_a_full_temporary_folder_is_tolerated(
    page: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    def fail(*args: object, **options: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(call, fail)
    assert render_in_new_environment(page).startswith("<p>&lt;")
