"""`harness report` finds the latest run or matrix, and opens its page."""

import webbrowser

import pytest

from harness.cli.commands import run_command


@pytest.mark.system
def test_the_latest_page_is_opened(tmp_path, monkeypatch, capsys) -> None:
    opened: list[str] = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(webbrowser, "open", opened.append)
    assert run_command(["report"]) == 254
    assert "has no latest run" in capsys.readouterr().err
    run = "run --target redis-model --env simulated --time-limit 1 --rate 100 --seed 1"
    run_command(run.split())
    for year in (2000, 3000):
        overview = tmp_path / f"results/matrix/{year}0101T000000.000000Z/index.html"
        overview.parent.mkdir(parents=True)
        overview.with_name("matrix.json").touch()
        if year == 3000:  # an older page must not pass for that of an unfinished matrix
            assert run_command(["report"]) == 254
            assert "harness matrix --resume results/matrix/3000" in capsys.readouterr().err
        overview.touch()
        assert run_command(["report"]) == run_command(["report", "--open"]) == 0
    pages = tmp_path / "results/latest/report.html", overview
    assert opened == [page.resolve().as_uri() for page in pages]
    assert "found no web browser" in capsys.readouterr().err
