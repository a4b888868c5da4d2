"""A compiled template is reused only while it is current, and the cache never fails a page."""

import sys

import jinja2
import pytest

from harness.report.template_cache import TemplateCache


@pytest.fixture
def module(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.setattr(sys, "pycache_prefix", None)
    (tmp_path / "__pycache__").mkdir()
    (tmp_path / "module.py").touch()
    return tmp_path / "module.py"


def render(module, source="{{ text }}", *, autoescape=True):
    loader, cache = jinja2.DictLoader({"page": source}), TemplateCache(module)
    environment = jinja2.Environment(loader=loader, bytecode_cache=cache, autoescape=autoescape)
    return environment.get_template("page").render(text="<")


def test_a_template_is_compiled_again_only_after_a_change(module):
    assert render(module) == "&lt;"
    assert render(module, autoescape=False) == "&lt;", "the compiled template is reused"
    module.write_text("autoescape = False")
    assert render(module, autoescape=False) == "<"
    assert render(module, "{{ text }}!", autoescape=False) == "<!"


def test_an_unusable_folder_is_ignored(module):
    folder = module.with_name("__pycache__")
    folder.rmdir()
    folder.touch()
    assert render(module) == "&lt;"


def test_nothing_is_written_if_python_writes_no_bytecode(module, monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    assert render(module) == "&lt;"
    assert not list(module.with_name("__pycache__").iterdir())
