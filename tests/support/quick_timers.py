"""A shoald whose managers wait FACTOR times less for what is slow: `playground(daemon=QUICK_DAEMON)`.

The product has no such setting. This file starts it in place of `shoald`, and divides the timers of `SLOW`.
Only waits belong there. A heartbeat, an election, a lease or a timeout never does: a busy machine misses it.
"""

import importlib
import runpy
import sys
from pathlib import Path

from cluster import children

FACTOR = 4
SLOW = (
    ("cluster.extensions.cron", "SECOND"),  # of the calendar that schedules follow
    ("manager.dispatcher.connectivity", "EVERY"),
)
"""Each is a module and a duration that it reads at every use."""
QUICK_DAEMON = (sys.executable, "-P", __file__)

_usual_command = children.python


def _command(module: str, *arguments: str) -> tuple[str, ...]:
    usual = _usual_command(module, *arguments)
    return tuple(__file__ if module == "manager" and word == children.__file__ else word for word in usual)


def _run_manager() -> None:
    for name, timer in SLOW:
        module = importlib.import_module(name)
        setattr(module, timer, getattr(module, timer) // FACTOR)
    runpy.run_path(children.__file__, run_name="__main__")


def _run_daemon() -> None:
    children.python = _command
    runpy.run_path(str(Path(sys.executable).with_name("shoald")), run_name="__main__")


if __name__ == "__main__":
    _run_manager() if sys.argv[1:3] == ["-m", "manager"] else _run_daemon()
