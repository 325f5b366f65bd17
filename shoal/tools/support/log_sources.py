"""Reads the end of shoald's log, from the journal or from a file."""

import codecs
import json
import os
import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from cluster.errors import Unavailable
from shoal.tools.support.log_lines import SystemdLine

MAX_LINES = 10_000
_MAX_BYTES = 8 << 20
_JOURNAL_SECONDS = 20
_MATCHES = ("_SYSTEMD_UNIT=shoald.service", "_TRANSPORT=stdout", "+", "UNIT=shoald.service", "_PID=1")
"""`--unit` would also match what conmon logs for containers, and core dumps."""
_WIDE = {codecs.BOM_UTF16_LE: "utf-16-le", codecs.BOM_UTF16_BE: "utf-16-be"}


def from_file(path: Path) -> list[str]:
    """Return a file's last lines, even if a crash has damaged some. Raises OSError."""
    with path.open("rb") as file:
        encoding = _WIDE.get(file.read(2), "utf-8")
        start = file.seek(max(file.seek(0, os.SEEK_END) - _MAX_BYTES, 0))
        text = file.read(_MAX_BYTES).decode(encoding, errors="replace")
    lines = [line.strip("\0\ufeff").rstrip() for line in re.split(r"\r*\n|\r", text.rstrip())]
    return lines[1 if start else 0 :][-MAX_LINES:]


def from_journal() -> list[str]:
    """Return the last lines of shoald's unit, of all boots. Raises Unavailable, OSError, TimeoutExpired."""
    command = ("journalctl", "--quiet", "--all", "--output=json", f"--lines={MAX_LINES}", *_MATCHES)
    try:
        done = subprocess.run(command, capture_output=True, timeout=_JOURNAL_SECONDS, check=False)
    except FileNotFoundError:
        raise Unavailable("this machine has no journal: name shoald's log with --log-file") from None
    lines: list[str] = []
    for entry in map(json.loads, done.stdout.splitlines()):
        message = entry.get("MESSAGE") or ""
        text = message if isinstance(message, str) else bytes(message).decode(errors="replace")
        if entry.get("_PID") != "1":
            lines.append(text)
        elif "MESSAGE_ID" in entry and "CONFIG_FILE" not in entry:  # a complaint quotes the unit's line
            time = datetime.fromtimestamp(int(entry["__REALTIME_TIMESTAMP"]) / 1e6, UTC)
            lines.append(SystemdLine(f"time={time.isoformat(timespec='milliseconds')} systemd: {text}"))
    if not lines:
        raise Unavailable("the journal shows nothing of shoald: use sudo, or name its log with --log-file")
    return lines
