"""`shoal` and `shoald` start here, and check for package name collisions before any import."""

import atexit
import gc
import os
import signal
import sys
import time

from shoal.daemon import power
from shoal.tools.install import collisions

_CLEAN_UP_SECONDS = 2.0


def shoal() -> None:
    """Run the command line, which exits quietly on Ctrl-C even while its commands are loading."""
    gc.set_threshold(200_000)  # what a command imports is no garbage, also when it exits
    atexit.register(gc.freeze)
    try:
        try:
            collisions.refuse("shoal")
            from shoal.cli.main import main

            main()
        finally:
            _shield_clean_up()
    except KeyboardInterrupt:
        sys.exit(130)


def _shield_clean_up() -> None:
    """Let no Ctrl-C break into the exit handlers, which end ssh logins. If they hang, it exits quietly."""
    deadline = time.monotonic() + _CLEAN_UP_SECONDS
    signal.signal(signal.SIGINT, lambda *_: os._exit(130) if time.monotonic() > deadline else None)


def shoald() -> None:
    """Run the node daemon."""
    power.hold()
    collisions.refuse("shoald")
    from shoal.daemon.main import main

    main()
