"""The command line prints tables and JSON on standard output, and remarks on standard error.

All text is printed here, and goes through `shoal.cli.text` on its way.
"""

import json
import os
import re
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from datetime import UTC, datetime

import click

from cluster.seams import SECOND
from cluster.values.age import in_words
from shoal.cli.text import plain, plain_json
from shoal.client.engine.waits import WAITS, Reason

FORMATS = ("table", "json")
_QUICK_SECONDS = 1.0
"""A command that ends sooner does not even load what shows progress."""
_PROGRESS = "shoal.progress"


def print_line(*lines: str) -> None:
    """Print each text as one line of the output, whatever is in it."""
    for line in lines:
        click.echo(plain(line))


def print_marked(before: str, mark: str, after: str = "", *, colour: str | None = None) -> None:
    """Print one line, of which `mark` has the colour on a terminal, or else is bold."""
    styled = click.style(plain(mark), fg=colour, bold=None if colour else True)
    click.echo(f"{plain(before)}{styled}{plain(after)}".rstrip())


def eprint(sentence: str) -> None:
    """Print a remark for the user on standard error, apart from the command's output."""
    click.echo(plain(_addressed(sentence)), err=True)


def print_advice(*sentences: str) -> None:
    """Print lines of the output that may advise commands. Users' data goes through `print_line`."""
    print_line(*map(_addressed, sentences))


def _addressed(sentence: str) -> str:
    from shoal.cli.advised import addressed  # a command without remarks need not load it

    return addressed(sentence)


def print_warnings(*sentences: str) -> None:
    """Print each as a warning on standard error."""
    for sentence in sentences:
        eprint(f"warning: {sentence}")


def eprint_lines(message: str) -> None:
    """Print a remark that may have several lines. The later ones are indented, so none passes for another."""
    first, *rest = message.split("\n")
    eprint(first)
    for line in rest:
        eprint(f"  {line}")


def print_json(value: object, *, compact: bool = False) -> None:
    """Print a value as JSON, indented or on one line."""
    if compact:
        click.echo(plain_json(json.dumps(value, separators=(",", ":"), ensure_ascii=False)))
    else:
        click.echo(json.dumps(value, indent=2))


def print_data(text: str) -> None:
    """Print a file's content: exactly for a pipe or a file; for a terminal with only tabs and line ends."""
    if to_terminal():
        text = re.sub(r"[^\t\n]+", lambda match: plain(match[0]), text)
    click.echo(text, nl=False, color=True)  # else click takes colours out of it


def to_terminal() -> bool:
    """Return whether the output goes to a terminal."""
    return sys.stdout.isatty()


def can_redraw() -> bool:
    """Return whether remarks go to a terminal that moves its cursor."""
    return sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


def redraw(drawn: int, lines: Sequence[str]) -> None:
    """Put lines in the place of the last `drawn` remarks. They are cut at the terminal's edge."""
    erase, text = f"\x1b[{drawn}F\x1b[J" if drawn else "", "".join(f"{plain(line)}\n" for line in lines)
    click.echo(f"{erase}\x1b[?7l{text}\x1b[?7h", nl=False, err=True, color=True)


def show_progress(*, logged: bool = False) -> None:
    """From now on show what the command waits for; without a terminal only if `logged`."""
    context = click.get_current_context(silent=True)
    if context is None or _PROGRESS in context.meta or sys.stderr is None:
        return
    redraws = can_redraw() and sys.platform != "win32"
    if context.params.get("quiet") or context.params.get("follow") or not (redraws or logged):
        return
    ended, began = threading.Event(), time.monotonic()

    def show() -> None:
        if not ended.wait(_QUICK_SECONDS):
            from shoal.cli import status_line

            if redraws:
                status_line.draw(ended, _progress_text, began)
            else:
                status_line.log(ended, _progress_text, eprint)

    thread = threading.Thread(target=show, daemon=True)
    thread.start()
    context.meta[_PROGRESS] = ended, thread
    context.find_root().call_on_close(lambda: _end(ended, thread))


def end_progress() -> None:
    """Show no more progress: the terminal belongs to a task's process, or to a live screen."""
    if context := click.get_current_context(silent=True):
        if running := context.meta.get(_PROGRESS):
            _end(*running)
        context.meta[_PROGRESS] = None


def activity(description: str, *, logged: bool = True) -> AbstractContextManager[None]:
    """Name what a block does, for the progress that shows if it is slow. The block must not prompt.

    `logged`: also show it without a terminal. Requests to an engine show on a terminal without this.
    """
    show_progress(logged=logged)
    return WAITS.during(Reason.LOGGED_ACTIVITY if logged else Reason.ACTIVITY, description)


def _end(ended: threading.Event, thread: threading.Thread) -> None:
    ended.set()
    thread.join()


def _progress_text(subject: str, seconds: float, transferred: int) -> str:
    return plain(f"{subject}: {seconds:.0f} s" + (f", {size(transferred)}" if transferred else ""))


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table as docker does: columns are three blanks apart and at least ten characters wide."""
    cells = [[plain(cell) for cell in row] for row in (header, *rows)]
    widths = [max(7, *(len(row[i]) for row in cells)) + 3 for i in range(len(header))]
    lines = ("".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in cells)
    click.echo("\n".join(line.rstrip() for line in lines))


def size(count: int | float) -> str:
    """Format bytes in decimal units, as docker does: `12.3MB`."""
    return _scaled(count, 1000, ("B", "kB", "MB", "GB", "TB"), 3)


def binary_size(count: int) -> str:
    """Format bytes in binary units, as docker shows memory: `12.34MiB`."""
    return _scaled(count, 1024, ("B", "KiB", "MiB", "GiB", "TiB"), 4)


def _scaled(value: float, step: int, units: Sequence[str], digits: int) -> str:
    while value >= step and len(units) > 1:
        value, units = value / step, units[1:]
    return f"{value:.{digits}g}{units[0]}"


def parse_time(text: str) -> datetime | None:
    """Parse an Engine timestamp (RFC 3339, up to nanoseconds); None for Go's zero time or an empty one."""
    if not text or text.startswith("0001-"):
        return None
    return datetime.fromisoformat(re.sub(r"(\.\d{1,6})\d*", r"\1", text.replace("Z", "+00:00")))


def ago(then: datetime | None, now: datetime | None = None) -> str:
    """Format how long ago a time was, as docker does: `5 minutes ago`."""
    if then is None:
        return ""
    return f"{in_words(int(((now or datetime.now(UTC)) - then).total_seconds()) * SECOND)} ago"


def drop_unwritable_output() -> None:
    """Keep Python from failing once more at its exit, with status 120, on output that a full disk refuses."""
    try:
        if sys.stdout is not None:
            sys.stdout.flush()
    except OSError:
        with suppress(OSError):
            sys.stdout.close()
