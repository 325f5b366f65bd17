"""The watchdog process kills or thaws containers at their deadlines, even while shoald does not run.

Run as a script with a folder, it needs nothing but the standard library. Each `*.order` file there has an
action and a deadline (ns of CLOCK_BOOTTIME) in its first line, and a control group in each further one. A
watchdog may outlive the version that started it: keep that format.
"""

import fcntl
import os
import signal
import sys
import time
from contextlib import suppress

POLL_SECONDS, IDLE_SECONDS = 0.2, 120.0


def main(folder: str) -> None:
    """Take the folder's lock, and go on in the background; end at once if another watchdog has it."""
    lock = os.open(os.path.join(folder, "lock"), os.O_CREAT | os.O_RDWR, 0o600)
    if not _take(lock) or os.fork():
        return
    os.setsid()
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write("-999")
    busy = time.monotonic()
    while os.fstat(lock).st_nlink:
        if look(folder):
            busy = time.monotonic()
        elif time.monotonic() - busy > IDLE_SECONDS:
            fcntl.flock(lock, fcntl.LOCK_UN)
            if not look(folder) or not _take(lock):  # an order may have come while this had the lock
                return
        time.sleep(POLL_SECONDS)


def look(folder: str) -> bool:
    """Carry out the orders that are due, each time anew; tell whether there are any orders."""
    acted = False
    with suppress(FileNotFoundError):
        for name in os.listdir(folder):
            if name.endswith(".order"):
                acted = True
                with suppress(OSError, ValueError), open(os.path.join(folder, name)) as order:
                    action, deadline = order.readline().split()
                    if int(deadline) <= time.clock_gettime_ns(time.CLOCK_BOOTTIME):
                        for group in order.read().splitlines():
                            _act(action, group)
    return acted


def _act(action: str, group: str) -> None:
    for directory, _, files in os.walk(group):
        if action == "kill":
            with suppress(OSError), open(os.path.join(directory, "cgroup.procs")) as processes:
                for pid in filter(None, map(int, processes.read().split())):
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
        for name, running in (("freezer.state", "THAWED"), ("cgroup.freeze", "0")):
            if name in files:  # with cgroup v1, a frozen process does not even die
                with suppress(OSError), open(os.path.join(directory, name), "w") as state:
                    state.write(running)


def _take(lock: int) -> bool:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


if __name__ == "__main__":
    main(sys.argv[1])  # a shoald of 0.5.0 passes more during an upgrade
