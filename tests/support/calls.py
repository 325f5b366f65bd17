"""Counts the calls of Shoal's own Python functions."""

from collections import Counter
from pathlib import Path
from types import CodeType, FrameType

ROOT = Path(__file__).parents[2]
SOURCE = tuple(f"{ROOT / package}/" for package in ("cluster", "netplane", "worker", "manager", "shoal"))
_INLINED = ("<listcomp>", "<dictcomp>", "<setcomp>")
"""These are calls in Python 3.11 only."""


class Calls:
    """A profile function (`sys.setprofile`). Each resumption of a generator or coroutine is a call, too.

    Nothing counts below a function whose qualified name begins with `muted`.
    """

    def __init__(self, muted: tuple[str, ...] = ()) -> None:
        self._muted = muted
        self._muting: FrameType | None = None
        self._by_code: Counter[CodeType] = Counter()

    def __call__(self, frame: FrameType, event: str, argument: object) -> None:
        if self._muting is not None:
            if event == "return" and frame is self._muting:
                self._muting = None
        elif event == "call":
            if frame.f_code.co_qualname.startswith(self._muted):
                self._muting = frame
            else:
                self._by_code[frame.f_code] += 1

    def by_function(self) -> Counter[str]:
        calls: Counter[str] = Counter()
        for code, count in dict(self._by_code).items():
            file = code.co_filename
            if file.startswith(SOURCE) and code.co_name not in _INLINED:
                calls[f"{file.removeprefix(f'{ROOT}/')}:{code.co_qualname}"] += count
        return calls
