"""Installs the shell completion scripts and manual pages for all users."""

from pathlib import Path

import click
from click.shell_completion import get_completion_class

from shoal.cli.main import shoal
from shoal.tools.install.man_pages import man_pages

SHARE = Path("/usr/local/share")
_COMPLETION = {
    "bash": "bash-completion/completions/shoal",
    "zsh": "zsh/site-functions/_shoal",
    "fish": "fish/vendor_completions.d/shoal.fish",
}


def write(share: Path = SHARE) -> None:
    """Write the completion scripts and manual pages, and remove pages of commands that are gone."""
    remove(share)
    for name, text in man_pages(shoal, "shoal").items():
        _put(share / "man/man1" / name, text)
    for shell, name in _COMPLETION.items():
        _put(share / name, completion(shoal, shell))


def completion(command: click.Command, shell: str) -> str:
    """Return the script that completes `shoal` in that shell."""
    kind = get_completion_class(shell)
    assert kind is not None, "click knows these shells"
    return kind(command, {}, "shoal", "_SHOAL_COMPLETE").source()


def remove(share: Path = SHARE) -> None:
    """Remove the completion scripts and manual pages."""
    for page in (share / "man/man1").glob("shoal*.1"):
        page.unlink()
    for name in _COMPLETION.values():
        (share / name).unlink(missing_ok=True)


def _put(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")
    path.chmod(0o644)
