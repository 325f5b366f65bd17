"""docs/reference/settings.md lists the settings that shoald declares."""

from collections.abc import Iterable
from typing import Any

from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.settings.loading import ADD_UP
from shoal.daemon.settings.options import GROUPS, IDLE, REFUSED, Option


def rendered() -> str:
    """All tables."""
    parts = [part for title, options in GROUPS.items() for part in (f"## {title}", _effective(options))]
    parts += [
        "## Accepted without an effect",
        "shoald ignores these dockerd settings, so you can leave them in your file. "
        "It logs each setting that requests behaviour which Shoal does not provide.",
        _others(IDLE, lambda option: option.idle),
        "## Refused",
        "shoald does not start if any of these settings is set, unless the value is empty or `false`.",
        _others(REFUSED, lambda option: option.refused),
    ]
    return "\n\n".join(parts) + "\n"


def _effective(options: Iterable[Option]) -> str:
    lines = ["| key | flag | default | changes | description |", "|---|---|---|---|---|"]
    for option in options:
        changes = "on reload" if option.live else "on restart"
        both = "; in file and flags together" if option.key in ADD_UP else ""
        default = _default(getattr(DaemonConfig(), option.field))
        lines.append(f"| `{option.key}` | {_flags(option)} | {default} | {changes} | {option.help}{both} |")
    return "\n".join(lines)


def _others(options: Iterable[Option], why: Any) -> str:
    lines = ["| key | flag | why |", "|---|---|---|"]
    lines += [f"| `{option.key}` | {_flags(option)} | {why(option)} |" for option in options]
    return "\n".join(lines)


def _flags(option: Option) -> str:
    return ", ".join(f"`{flag}`" for flag in option.flags)


def _default(value: Any) -> str:
    if isinstance(value, tuple):
        return ", ".join(f"`{each}`" for each in value)
    if isinstance(value, bool):
        return str(value).lower()
    text = str(getattr(value, "name", value))
    return f"`{text}`" if value else ""
