"""Every Shoal process logs one line per event, as text or JSON, with `extra` as fields."""

import json
import logging
import os
import sys
from collections.abc import Mapping
from datetime import UTC, datetime

from cluster.values.version import VERSION

logging.addLevelName(logging.WARNING, "WARN")
logging.addLevelName(logging.CRITICAL, "FATAL")
LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "error": logging.ERROR,
    "fatal": logging.CRITICAL,
}
_CHATTY = ("aiohttp.access", "asyncio", "pyroute2")
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


class _Formatter(logging.Formatter):
    def fields(self, record: logging.LogRecord) -> dict[str, object]:
        fields: dict[str, object] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "msg": record.getMessage(),
        }
        fields |= {key: value for key, value in vars(record).items() if key not in _STANDARD}
        if record.exc_info:
            fields["error"] = self.formatException(record.exc_info)
        return fields


class JSONFormatter(_Formatter):
    """This formatter writes one JSON object per line."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as JSON."""
        return json.dumps(self.fields(record), default=str)


class TextFormatter(_Formatter):
    """This formatter writes logfmt, as dockerd does."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as key=value pairs."""
        return logfmt(self.fields(record))


def logfmt(fields: Mapping[str, object]) -> str:
    """Return fields as one line of key=value pairs."""
    return " ".join(f"{key}={_quote(value)}" for key, value in fields.items())


def versions() -> dict[str, str]:
    """Return the fields of the line with which a process starts."""
    return {"version": VERSION, "python": sys.version.split()[0], "kernel": os.uname().release}


def _quote(value: object) -> str:
    text = str(value)
    return json.dumps(text) if not text or any(c in text for c in ' ="\n') else text


def _worth_a_line(record: logging.LogRecord) -> bool:
    """Libraries tell of every request and netlink message, and set their own levels when they are loaded."""
    return record.levelno >= logging.WARNING or not record.name.startswith(_CHATTY)


def configure(level: str, log_format: str) -> None:
    """Send all logs to standard error."""
    handler = logging.StreamHandler(sys.stderr)
    handler.addFilter(_worth_a_line)
    handler.setFormatter(JSONFormatter() if log_format == "json" else TextFormatter())
    root = logging.getLogger()
    root.handlers = [handler]
    root.setLevel(LEVELS[level])
