"""Commands that list objects take `--filter KEY=VALUE`, as docker's do."""

from collections.abc import Callable, Iterable
from typing import Any

import click

from cluster.errors import InvalidArgument


def filter_option(examples: str, *, short: bool = True) -> Callable[..., Any]:
    """Return a decorator that adds `--filter` to a command."""
    names = ["-f"] if short else []
    return click.option(
        *names, "--filter", "filters", multiple=True, help=f"Filter the output: {examples}; repeatable."
    )


def filters_of(given: Iterable[str]) -> dict[str, list[str]]:
    """Parse `--filter` values into the API's form; the engine checks the keys. Raises InvalidArgument."""
    filters: dict[str, list[str]] = {}
    for text in filter(None, given):
        key, equals, value = text.partition("=")
        if not equals:
            raise InvalidArgument(f"--filter {text}: write KEY=VALUE")
        filters.setdefault(key.strip().lower(), []).append(value.strip())
    return filters
