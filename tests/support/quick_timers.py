"""A shoald whose managers wait FACTOR times less by policy: the daemon of tests/support/shapes.py.

The product has no such setting. This file starts `shoald`, and divides the managers' timers that `SLOW`
lists. Only pauses belong there. A heartbeat, an election, a lease, a timeout or the time for which a task is
watched never does: a busy machine would miss it. The manual's tests and tests/apps use the plain daemon.
"""

import gc
import importlib
import os
import runpy
import sys
from functools import partial
from pathlib import Path

from cluster import children

FACTOR = 4
SLOW = (
    ("cluster.extensions.cron", "SECOND"),  # of the calendar that schedules follow
    ("manager.acme.decide", "PAUSE_UNANSWERED"),
    ("manager.data_moves.steps", "RETRY"),
    ("manager.dispatcher.liveness", "ISOLATED"),
    ("manager.dispatcher.liveness", "PAUSE"),
    ("manager.dispatcher.queries.connectivity", "EVERY"),
    ("manager.orchestrator.rebalancer", "PACE"),
    ("manager.problems.explainer", "EXPLAIN_AGAIN"),
)
"""Each is a module and a duration that it reads at every use."""
RESTART_SECONDS = 25
"""A node whose daemon restarts counts as down after this time. Beside three other clusters on two cores,
a restart can take more than the product's 15 s, and tasks would be replaced for that reason alone."""
QUICK_DAEMON = (sys.executable, "-P", __file__, str(Path(sys.executable).with_name("shoald")))
"""`shoal doctor` and some tests recognise the daemon by the last word."""
_CALM = "-Xshoal_calm_raft"
CALM_DAEMON = (sys.executable, _CALM, *QUICK_DAEMON[1:])
"""Its managers use Raft's three times slower timing: heartbeats are most of what an idle cluster costs."""
STAND_INS = "/run/stand-ins"
"""The daemon looks for programs here first. Each host has a /run of its own."""

_usual_command = children.python


def _command(module: str, *arguments: str) -> tuple[str, ...]:
    command = list(_usual_command(module, *arguments))
    if module == "manager":
        command[command.index(children.__file__)] = __file__
        if _CALM in sys.orig_argv:
            command.insert(1, _CALM)
    return tuple(command)


def _run_manager() -> None:
    for name, timer in SLOW:
        module = importlib.import_module(name)
        setattr(module, timer, getattr(module, timer) // FACTOR)
    liveness = importlib.import_module("manager.dispatcher.liveness")
    liveness.RESTART = RESTART_SECONDS * liveness.SECOND
    if _CALM in sys.orig_argv:
        timing = importlib.import_module("manager.raft.timing").RaftTiming.wan()
        manager = importlib.import_module("manager.manager")
        manager.Environment = partial(manager.Environment, timing=timing)
    gc.freeze()  # as the manager does with the modules that it imports itself
    runpy.run_path(children.__file__, run_name="__main__")


def _run_daemon() -> None:
    children.python = _command
    os.environ["PATH"] = f"{STAND_INS}:{os.environ['PATH']}"
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    gc.set_threshold(0)  # imports make no garbage; both programs set their own thresholds afterwards
    _run_manager() if sys.argv[1:3] == ["-m", "manager"] else _run_daemon()
