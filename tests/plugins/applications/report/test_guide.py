"""Reports quote the sections of the manual that findings cite."""

import re
from pathlib import Path

import pytest

import harness
from harness.plugins.applications.report.guide import Block, read_section

PAGE = """\
# Title

## Stuck on `READONLY`

See [this](a.md) **and**
`that`.

<!-- file: a.sh -->
```sh
# not a heading

run
```

### Fix

- one
- two

| Error | Fix |
|---|---|
| `a \\| b` | |

## Next

Other.
"""


def test_section_ends_at_the_next_heading_of_its_level(tmp_path, monkeypatch):
    (tmp_path / "page.md").write_text(PAGE)
    monkeypatch.setattr("harness.manual._FOLDERS", (tmp_path,))
    section = read_section("docs/page.md#stuck-on-readonly")
    assert section.title == "Stuck on READONLY"
    assert section.blocks == [
        Block("See this and `that`."),
        Block("# not a heading\n\nrun\n", True),
        Block("Fix"),
        Block("- one"),
        Block("- two"),
        Block("", rows=[["Error", "Fix"], ["`a | b`", ""]]),
    ]


@pytest.mark.parametrize(
    "reference",
    [
        "",
        "docs/guides/ci.md",
        "docs/guides/ci.md#none",
        "docs/none.md#a",
        "docs/../README.md#harness",
    ],
)
def test_reference_to_anything_else_has_no_section(reference):
    assert read_section(reference) is None


def test_every_section_that_the_source_cites_exists():
    sources = [path.read_text() for path in Path(harness.__file__).parent.rglob("*.py")]
    cited = {each for text in sources for each in re.findall(r'"(docs/[\w/-]+\.md#[\w-]+)"', text)}
    assert cited
    assert [reference for reference in sorted(cited) if not read_section(reference)] == []
