"""Reports each step that holds a daemon's event loop for long, if the variable SHOAL_STALLS names a file.

A step is measured by its thread's processor time, so that a busy machine makes no reports. Imports, garbage
collections and the main task, which starts and stops the daemon, don't count: they serve no request.
"""

import gc
import json
import os
import signal
import threading
import time
from asyncio.events import Handle
from collections.abc import Callable
from contextlib import suppress
from importlib import _bootstrap
from types import FrameType
from typing import Any

VARIABLE = "SHOAL_STALLS"
LIMIT_SECONDS = 0.1
_SAMPLE_SECONDS = 0.025
_IDLE_SECONDS = 0.06
"""Between steps the sampler wakes less often, but still within any step that exceeds the limit."""
_SIGNAL = signal.SIGURG  # which is ignored by default
_PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")


def report_stalls(program: str) -> None:
    """Watch the loops of the main thread from now on. It starts no thread before the first step."""
    if path := os.environ.get(VARIABLE):
        with suppress(FileNotFoundError, PermissionError):  # it runs in another root, or as another user
            _Watch(program, os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)).install()


class _Watch:
    def __init__(self, program: str, descriptor: int) -> None:
        self._program, self._descriptor, self._thread = program, descriptor, threading.get_ident()
        self._sampler = threading.Thread(target=self._sample, name="stalls", daemon=True)
        self._step: list[list[str]] | None = None
        """The step that runs has been seen at these places."""
        self._unseen_since = 0.0
        """At this processor time the step began, or last had to note its place."""
        self._excused = self._excused_since = 0.0
        self._excuses = 0
        self._main: object = None

    def install(self) -> None:
        run, load = Handle._run, _bootstrap._find_and_load  # type: ignore[attr-defined]

        def excused_load(*arguments: object) -> Any:
            self._excuse(1)
            try:
                return load(*arguments)
            finally:
                self._excuse(-1)

        Handle._run = lambda handle: self._run(run, handle)  # type: ignore[method-assign,assignment]
        _bootstrap._find_and_load = excused_load  # type: ignore[attr-defined]
        signal.signal(_SIGNAL, self._note)
        signal.siginterrupt(_SIGNAL, False)
        gc.callbacks.append(lambda phase, _: self._excuse(1 if phase == "start" else -1))

    def _excuse(self, change: int) -> None:
        if threading.get_ident() == self._thread:
            now = time.thread_time()
            self._excused += now - self._excused_since if self._excuses else 0
            self._excuses, self._excused_since = self._excuses + change, now

    def _run(self, run: Callable[[Handle], None], handle: Handle) -> None:
        if threading.get_ident() != self._thread:
            return run(handle)
        task = getattr(handle._callback, "__self__", None)  # type: ignore[attr-defined]
        if self._sampler.ident is None:
            self._main = task
            self._sampler.start()
        if task is self._main:
            return run(handle)
        self._unseen_since = now = time.thread_time()
        begun = now - self._excused
        stacks = self._step = []
        run(handle)
        self._step = None
        if (seconds := time.thread_time() - self._excused - begun) > LIMIT_SECONDS:
            report = {"program": self._program, "seconds": round(seconds, 3), "stack": _commonest(stacks)}
            os.write(self._descriptor, f"{json.dumps(report)}\n".encode())
        return None

    def _sample(self) -> None:
        """Have a step that keeps computing note its own place. Reading its frames from this thread can crash
        Python 3.11."""
        clock = time.pthread_getcpuclockid(self._thread)
        while True:
            time.sleep(_IDLE_SECONDS if self._step is None else _SAMPLE_SECONDS)
            if self._step is None or self._excuses:
                continue
            if (used := time.clock_gettime(clock)) - self._unseen_since > _SAMPLE_SECONDS / 2:
                self._unseen_since = used
                signal.pthread_kill(self._thread, _SIGNAL)

    def _note(self, _: int, frame: FrameType | None) -> None:
        if self._step is not None and not self._excuses:
            self._step.append(_places(frame))


def _places(frame: FrameType | None) -> list[str]:
    """Return Shoal's own functions in a step's stack, the outermost first."""
    places = []
    while frame is not None and (module := frame.f_globals.get("__name__", "")) != __name__:
        if module.partition(".")[0] in _PACKAGES:
            places.append(f"{module}:{frame.f_code.co_qualname}")
        frame = frame.f_back
    return places[::-1]


def _commonest(stacks: list[list[str]]) -> list[str]:
    """Return the longest beginning that most of the stacks share."""
    common: list[str] = []
    half = len(stacks) / 2
    while names := [each[len(common)] for each in stacks if len(each) > len(common)]:
        name = max(set(names), key=names.count)
        if common and names.count(name) < half:
            break
        stacks = [each for each in stacks if each[len(common) : len(common) + 1] == [name]]
        common.append(name)
    return common
