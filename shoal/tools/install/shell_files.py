"""Installs the shell completion scripts for all users, and manual pages made of the help (man-pages(7))."""

from collections.abc import Iterator
from pathlib import Path

import click
from click.shell_completion import get_completion_class

from shoal.cli.main import shoal

SHARE = Path("/usr/local/share")
_COMPLETION = {
    "bash": "bash-completion/completions/shoal",
    "zsh": "zsh/site-functions/_shoal",
    "fish": "fish/vendor_completions.d/shoal.fish",
}
_SECTION = "1"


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


def man_pages(command: click.Command, name: str) -> dict[str, str]:
    """Return each page's text by file name: `shoal.1`, `shoal-service.1`, `shoal-service-create.1` …"""
    return dict(_pages(command, click.Context(command, info_name=name)))


def _pages(command: click.Command, context: click.Context) -> Iterator[tuple[str, str]]:
    below = {}
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            if (child := command.get_command(context, name)) is not None and not child.hidden:
                below[name] = child
    names = context.command_path.split()
    yield f"{'-'.join(names)}.{_SECTION}", _page(command, context, below)
    for name, child in below.items():
        yield from _pages(child, click.Context(child, info_name=name, parent=context))


def _page(command: click.Command, context: click.Context, below: dict[str, click.Command]) -> str:
    path = context.command_path
    title = path.replace(" ", "-")
    lines = [
        f'.TH "{title.upper()}" "{_SECTION}" "" "Shoal" "Shoal\'s manual"',
        ".SH NAME",
        f"{_text(title)} \\- {_text(command.get_short_help_str(200).rstrip('.'))}",
        ".SH SYNOPSIS",
        f".B {_text(path)}",
        _text(" ".join(command.collect_usage_pieces(context))),
        ".SH DESCRIPTION",
        *_paragraphs(command.help or ""),
    ]
    options = [record for each in command.get_params(context) if (record := each.get_help_record(context))]
    if options:
        lines.append(".SH OPTIONS")
        for flags, meaning in options:
            lines += [".TP", f".B {_text(flags)}", _text(meaning)]
    if below:
        lines.append(".SH COMMANDS")
        for name, inner in below.items():
            lines += [".TP", f".B {_text(name)}", _text(inner.get_short_help_str(200))]
    see = [f"{title}-{name}" for name in below] or ["shoal"]
    lines += [
        ".SH SEE ALSO",
        ",\n".join(f".BR {_text(name)} ({_SECTION})" for name in see).replace(",\n", "\n"),
    ]
    return "\n".join(line for line in lines if line) + "\n"


def _paragraphs(help_text: str) -> Iterator[str]:
    for number, paragraph in enumerate(help_text.replace("\b", "").split("\n\n")):
        if number:
            yield ".PP"
        yield _text(" ".join(paragraph.split()))


def _text(text: str) -> str:
    """Words as they are: nothing in them is a command to the formatter (groff(7), "Escape sequences")."""
    plain = text.replace("\\", "\\e").replace("-", "\\-").replace("`", "")
    return f"\\&{plain}" if plain[:1] in (".", "'") else plain
