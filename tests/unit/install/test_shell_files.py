"""Manual pages and completion scripts."""

import shutil
import subprocess
from pathlib import Path

import click
import pytest

from shoal.cli.main import shoal
from shoal.tools.install.shell_files import man_pages, remove, write


def test_each_command_has_its_page() -> None:
    pages = man_pages(shoal, "shoal")
    assert {"shoal.1", "shoal-service.1", "shoal-service-create.1", "shoal-top.1"} <= set(pages)
    created = pages["shoal-service-create.1"]
    assert ".B \\-\\-replicas" in created
    assert ".BR shoal\\-service (1)" in pages["shoal.1"]
    for name, text in pages.items():
        assert text.startswith(".TH"), name
        assert ".SH DESCRIPTION" in text, name


@pytest.mark.skipif(shutil.which("groff") is None, reason="needs groff")
def test_they_are_what_man_reads() -> None:
    text = "".join(man_pages(shoal, "shoal").values())
    done = subprocess.run(
        ["groff", "-man", "-ww", "-z", "-Tutf8", "-Kutf8"],
        input=text,
        text=True,
        capture_output=True,
        check=True,
    )
    assert done.stderr == ""


def test_help_stays_text() -> None:
    @click.command(help=".so /etc/passwd and \\fBmore\n\n'tis")
    @click.option("--path", help="\\n[x]")
    def odd(path: str) -> None: ...

    page = man_pages(odd, "odd")["odd.1"]
    commands = {line.split()[0] for line in page.splitlines() if line.startswith((".", "'"))}
    assert commands <= {".TH", ".SH", ".B", ".TP", ".PP", ".BR"}
    assert "\\&.so /etc/passwd and \\efBmore" in page
    assert "\\&'tis" in page
    assert "\\en[x]" in page


def test_they_are_put_where_shells_look_and_go_again(tmp_path: Path) -> None:
    stale = tmp_path / "man/man1/shoal-gone.1"
    stale.parent.mkdir(parents=True)
    stale.touch()
    write(tmp_path)
    assert not stale.exists()
    assert "_SHOAL_COMPLETE" in (tmp_path / "bash-completion/completions/shoal").read_text()
    assert (tmp_path / "zsh/site-functions/_shoal").exists()
    remove(tmp_path)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []
