"""A shoald that counts its calls, syncs and processes: `playground(daemon=counting_daemon(socket))`."""

import json
import os
import runpy
import socket
import sys
import threading
from collections import Counter
from pathlib import Path

_STARTS = ("subprocess.Popen", "os.posix_spawn", "os.fork")


def counting_daemon(address: Path) -> tuple[str, ...]:
    """Return the command of a shoald that tells its counts at this unix socket."""
    return (sys.executable, "-P", __file__, str(address))


def counts(address: Path) -> Counter[str]:
    """Return what the daemon has counted since it was last asked. It counts from the first question on."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(address))
        with connection.makefile() as answer:
            return Counter(json.load(answer))


class _Counting:
    def __init__(self) -> None:
        sys.path.append(str(Path(__file__).parents[2]))
        from tests.support.calls import Calls

        self._fresh = Calls
        self._calls: Calls | None = None
        self._effects: list[str] = []

    def profile(self, frame, event, argument) -> None:
        if self._calls is not None:
            self._calls(frame, event, argument)
            if event == "c_call" and argument in (os.fsync, os.fdatasync):
                self._effects.append("syncs")

    def audit(self, event, arguments) -> None:
        if event in _STARTS:
            self._effects.append("processes")

    def serve(self, listener: socket.socket) -> None:
        while True:
            with listener.accept()[0] as connection:
                calls, self._calls = self._calls, self._fresh()
                effects, self._effects = self._effects, []
                total = calls.by_function().total() if calls else 0
                connection.sendall(json.dumps({"calls": total, **Counter(effects)}).encode())


def _run_daemon() -> None:
    os.environ.pop("SHOAL_STALLS", None)  # counting makes each step several times as long
    counting, listener = _Counting(), socket.create_server(sys.argv.pop(1), family=socket.AF_UNIX)
    threading.Thread(target=counting.serve, args=(listener,), daemon=True).start()
    sys.addaudithook(counting.audit)
    threading.setprofile(counting.profile)
    sys.setprofile(counting.profile)
    runpy.run_path(str(Path(sys.executable).with_name("shoald")), run_name="__main__")


if __name__ == "__main__":
    _run_daemon()
