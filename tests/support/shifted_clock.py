"""Clocks of real daemons that a test sets forward and back."""

import subprocess
from pathlib import Path

from shoal.tools.playground.boxes import default_daemon

_SOURCE = Path(__file__).with_name("clock.c")


class ShiftedClock:
    """The wall clock of all processes that are started by `daemon`."""

    def __init__(self, directory: Path) -> None:
        """`directory`: one that every host and user may read."""
        self._file = directory / "shift"
        self.set(0)
        library = directory / "clock.so"
        command = ["cc", "-Wall", "-Wextra", "-Werror", "-O2", "-shared", "-fPIC", "-o", str(library)]
        subprocess.run([*command, str(_SOURCE)], check=True)
        environment = (f"LD_PRELOAD={library}", f"CLOCK_SHIFT={self._file}")
        self.daemon = ("env", *environment, *default_daemon())

    def set(self, seconds: int) -> None:
        """From now on it is so far ahead; behind, if negative."""
        with self._file.open("r+b" if self._file.exists() else "wb") as file:  # in place: it is mapped
            file.write(seconds.to_bytes(8, "little", signed=True))
