"""The watchdog process kills or thaws containers at their deadlines, even while shoald does not run.

Run as a script with a folder, it needs nothing but the standard library. Each `*.order` file there has an
action and a deadline (ns of CLOCK_BOOTTIME) in its first line, and a control group in each further one. A
watchdog may outlive the release that started it: keep that format.

Shoal 0.1.0 neither renews orders nor takes them back, so the watchdog withdraws them when that release gets
the node. It tells by a roll call: an order to thaw nothing, which every shoald that knows the watchdog
removes before its agent starts. Two more arguments name shoald's PID file and the agent's journal, which
every release writes anew at its start.
"""

import fcntl
import os
import signal
import sys
import time
from contextlib import suppress

POLL_SECONDS, IDLE_SECONDS = 0.2, 120.0
ROLL_CALL = "thaw-roll-call.order"
_NEVER = 2**63


def main(folder: str, pidfile: str = "", journal: str = "") -> None:
    """Take the folder's lock, and go on in the background; end at once if another watchdog has it."""
    lock = os.open(os.path.join(folder, "lock"), os.O_CREAT | os.O_RDWR, 0o600)
    if not _take(lock) or os.fork():
        return
    os.setsid()
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write("-999")
    busy = time.monotonic()
    while os.fstat(lock).st_nlink:
        if pidfile and abandoned(folder, pidfile, journal):
            withdraw(folder)
        if look(folder):
            busy = time.monotonic()
        elif time.monotonic() - busy > IDLE_SECONDS:
            fcntl.flock(lock, fcntl.LOCK_UN)
            if not look(folder) or not _take(lock):  # an order may have come while this had the lock
                return
        time.sleep(POLL_SECONDS)


def abandoned(folder: str, pidfile: str, journal: str) -> bool:
    """Call the roll, and tell whether a shoald that started since runs its agent without having answered."""
    started, agent_ran = _written(pidfile), _written(journal)  # first, as the answer comes before the agent
    called = _written(roll_call := os.path.join(folder, ROLL_CALL))
    if not called:
        with suppress(OSError), open(roll_call, "x") as order:
            order.write(f"thaw {_NEVER}\n")
    return 0 < called < started <= agent_ran


def withdraw(folder: str) -> None:
    """Remove all orders with their notes, and end the freezes that nobody else would."""
    for name in os.listdir(folder):
        path = os.path.join(folder, name)
        if name.startswith("thaw-") and name.endswith(".order"):
            with suppress(OSError), open(path) as order:
                for group in order.read().splitlines()[1:]:
                    _act("thaw", group)
        if name.endswith((".order", ".note")):
            with suppress(OSError):
                os.unlink(path)


def _written(path: str) -> int:
    try:
        return os.stat(path).st_mtime_ns
    except OSError:
        return 0


def look(folder: str) -> bool:
    """Carry out the orders that are due, each time anew; tell whether there are any orders."""
    acted = False
    with suppress(FileNotFoundError):
        for name in os.listdir(folder):
            if name.endswith(".order") and name != ROLL_CALL:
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
    main(*sys.argv[1:])
