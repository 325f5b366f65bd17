"""The comparison rewrites only its own part of the results, and keeps Nomad inside the playground."""

import argparse
from pathlib import Path

import pytest

from bench import compare, nomad, peer
from bench.report import spread
from cluster.errors import ShoalError
from shoal.tools.playground.layout import Host


def test_a_run_replaces_the_figures_and_keeps_the_prose() -> None:
    page = compare.RESULTS.read_text()
    written = compare.with_figures(compare.with_figures(page, "first run"), "second run")
    before, after = page.partition(compare.BEGIN)[0], page.partition(compare.END)[2]
    assert written == f"{before}{compare.BEGIN}\n\nsecond run\n\n{compare.END}{after}"


@pytest.mark.parametrize("page", ["", compare.BEGIN, compare.END + compare.BEGIN])
def test_a_page_without_both_marks_is_refused(page: str) -> None:
    with pytest.raises(ShoalError, match="needs the line"):
        compare.with_figures(page, "figures")


def test_a_cell_has_the_median_and_the_range() -> None:
    assert spread([0.5, 0.25, 3], "s") == "0.50 s (0.25 to 3.00)"
    assert spread([900, 1200.4, 1500]) == "1,200 (900 to 1,500)"


def test_a_folder_without_the_program_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    parser = argparse.ArgumentParser()
    peer.add_arguments(parser)
    with pytest.raises(SystemExit):
        parser.parse_args(["--nomad", str(tmp_path)])
    assert f"{tmp_path} is not a folder with the program nomad" in capsys.readouterr().err


def test_nomad_asks_for_no_updates_and_no_cloud_metadata(tmp_path: Path) -> None:
    host = Host("host1", "192.0.2.11", tmp_path)
    text = nomad.configuration(host, [host.address], server=True, client=True)
    assert "disable_update_check = true" in text
    assert f'"fingerprint.allowlist" = "{nomad.FINGERPRINTERS}"' in text
    assert "env_" not in nomad.FINGERPRINTERS
