"""The how-to pages stay short tasks, and the README a short way in."""

import re

import pytest

from tests.manual.blocks import ROOT

HOW_TO = sorted((ROOT / "docs/how-to").glob("*.md"))
FIRST_SCREEN_LINES = 25
README = (ROOT / "README.md").read_text()


@pytest.mark.parametrize("page", HOW_TO, ids=lambda page: page.name)
def test_a_how_to_page_has_a_command_on_its_first_screen(page):
    screen = [line.strip() for line in page.read_text().splitlines()[:FIRST_SCREEN_LINES]]
    assert {"```bash", "```console"} & set(screen)


def test_the_readme_has_few_links():
    assert README.count("](") <= 30


def test_the_readme_has_the_figures_of_the_benchmarks():
    results = re.sub(r" \([\d.,]+ to [\d.,]+\)", "", (ROOT / "bench/RESULTS.md").read_text())
    rows = re.findall(r"^(\| [^|]+ \|)((?: [\d.]+ (?:s|MB) \|)+)$", README, re.MULTILINE)
    assert rows
    for name, figures in rows:
        assert f"{name} 3 |{figures}" in results
