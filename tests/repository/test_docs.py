"""The examples in the documents run."""

from __future__ import annotations

import importlib.util
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import harness
from harness.checkers.consistency.sessions import GUARANTEES
from harness.checkers.isolation import LEVELS, cycles
from harness.history import History, HistoryWriter, Op
from tests.conftest import server
from tests.extensions.highest import Highest

DOCS = Path(__file__).parents[2] / "docs"


def blocks(name: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", (DOCS / name).read_text(), re.DOTALL)


def a_history(path: Path) -> None:
    writer = HistoryWriter(path)
    for op in History([Op(0, 0, "invoke", 0, "write", 1), Op(1, 1, "ok", 0, "write", 1)]):
        writer.append(op)
    writer.close()


def test_the_examples_of_the_checker_run() -> None:
    names: dict[str, Any] = {"__name__": "docs"}
    verdicts = []
    for block in blocks("checking.md"):
        exec(compile(block, "checking.md", "exec"), names)
        verdicts.append(names["verdict"].valid)
    assert verdicts == [False, False, False]


def test_the_examples_of_the_library_run(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    a_history(path)
    module = type(sys)("documented")
    sys.modules["documented"] = module
    names = vars(module)
    names.update(path=path, results=tmp_path / "results")
    for block in blocks("library.md"):
        exec(compile(block, "library.md", "exec"), names)
    assert names["found"].valid is False
    assert names["faults"]
    assert names["document"].verdict == "invalid"
    assert names["verdict"].valid is True
    extensions = "tests.extensions"
    spec = harness.Spec(
        target="documented:MyDatabase", environment="simulated", time_limit_s=9, rate=100, seed=2,
        workload=f"{extensions}.hello:Hello", nemesis=f"{extensions}.reset:Reset",
    )  # fmt: skip
    results = harness.run(spec, harness.plan_run(tmp_path, "own"))
    assert results.valid is True, results.why
    assert results.claims["coverage"].evidence["faults"][spec.nemesis]["effective"]
    spec = harness.Spec(
        target="documented:SmallDB", environment="simulated", workload=f"{extensions}.hello:Hello",
        nemesis="kill", time_limit_s=4, rate=50, seed=1,
    )  # fmt: skip
    results = harness.run(spec, harness.plan_run(tmp_path, "small"))
    assert results.valid is True, results.why


def test_an_application_is_recorded_as_the_documents_show(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recording, use = blocks("my-application.md")[-2:]
    (tmp_path / "recording.py").write_text(recording)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    names: dict[str, Any] = {}
    exec(compile(use, "my-application.md", "exec"), names)
    names["recording"]._file.close()
    history, _ = harness.read_history(tmp_path / "stock.jsonl")
    verdict = harness.check_linearizable(history, harness.load("harness.models", "register")())
    assert verdict.valid is True
    assert len(history) == 4


@pytest.mark.real
def test_the_tests_of_an_application_pass_as_the_documents_show_them(tmp_path: Path) -> None:
    server("redis-7.0")
    for number, block in enumerate(blocks("my-application.md")[:-2]):
        (tmp_path / f"test_{number}.py").write_text(block)
    done = subprocess.run([sys.executable, "-m", "pytest", "-p", "no:cacheprovider"], cwd=tmp_path,
                          capture_output=True, text=True, check=False)  # fmt: skip
    assert "4 passed" in done.stdout, done.stdout + done.stderr


def test_the_highest_value_is_a_model() -> None:
    events = [("invoke", 0, "write", 2), ("ok", 0, "write", 2), ("invoke", 0, "write", 1),
              ("ok", 0, "write", 1), ("invoke", 0, "read", None)]  # fmt: skip
    for seen, valid in ((2, True), (1, False)):
        history = History(
            Op(i, i, *event) for i, event in enumerate([*events, ("ok", 0, "read", seen)])
        )
        assert harness.check_linearizable(history, Highest()).valid is valid


@pytest.mark.build
def test_pages_are_made_of_the_documents_and_their_links_lead_somewhere(tmp_path: Path) -> None:
    """Also to headings."""
    command = [sys.executable, "-m", "sphinx", "-q", "-W", "--keep-going", DOCS, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "A tour" in (tmp_path / "tour.html").read_text()


def test_every_exported_name_can_be_loaded() -> None:
    assert sorted(harness.__all__) == sorted(harness._EXPORTS)
    for name in harness.__all__:
        assert getattr(harness, name) is not None
    package = Path(harness.__file__).parent
    modules = {path.stem for path in package.iterdir()}
    assert not modules & set(harness.__all__), "a module of that name would hide it"
    shown = set(re.findall(r"harness\.([A-Z]\w+|[a-z_]+)\(", (DOCS / "library.md").read_text()))
    assert shown <= set(harness.__all__)


def test_importing_the_library_loads_nothing_else() -> None:
    code = (
        "import sys, harness; print(sorted(m for m in sys.modules if m.startswith('harness')"
        " or m in ('redis', 'networkx', 'jinja2')))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "['harness', 'harness.renamed']"


@pytest.fixture
def generator(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    monkeypatch.syspath_prepend(DOCS)
    spec = importlib.util.spec_from_file_location("generate", DOCS / "generate.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.mark.real
def test_the_generated_tables_are_what_the_registry_says(generator: ModuleType) -> None:
    server("redis-7.0")
    server("valkey-9.1")
    found = set()
    for path in sorted(DOCS.glob("*.md")):
        text = path.read_text()
        found |= {name for _, name, _ in generator.MARK.findall(text)}
        assert generator.generated(text) == text, f"{path.name}: run python docs/generate.py"
    assert found == set(generator.TABLES)


def test_the_catalogue_has_each_anomaly_as_the_checker_names_it(generator: ModuleType) -> None:
    catalogue = generator.anomalies
    for example in catalogue.TRANSACTIONS:
        named = [each["name"] for each in example.verdict().evidence["anomalies"]]
        assert example.name in named
    known = {name for level in LEVELS.values() for name in level.forbids}
    known |= {*cycles.NAMES}
    assert known <= {example.name for example in catalogue.TRANSACTIONS}
    assert {example.judged_by for example in catalogue.OBJECTS} >= set(GUARANTEES)
    drawn = catalogue.drawings()
    assert {path.name: path.read_text() for path in (DOCS / "anomalies").iterdir()} == drawn


def test_no_document_cites_what_a_reader_does_not_have() -> None:
    """Decisions and behaviours by number, and files beside the repository."""
    cited = re.compile(r"D(?<!\wD)\d{1,2}\b|ehaviours? \d|memorydb\.md (\d|section)|checkers\.md")
    root = DOCS.parent
    found = [
        f"{path.relative_to(root)}: {match[0]}"
        for folder in ("harness", "targets", "tests", "benchmarks", "docs")
        for path in (root / folder).rglob("*")
        if path.suffix in (".py", ".cpp", ".hpp", ".md") and path != Path(__file__).resolve()
        for match in cited.finditer(path.read_text())
    ]
    assert found == []
