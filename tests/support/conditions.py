"""Explain why a condition that a test waits for is false."""

import sys
from collections import deque
from collections.abc import Callable
from types import FrameType

SHOWN_CALLS, SHOWN_CHARACTERS = 8, 2000
_COMPREHENSIONS = {"<genexpr>", "<listcomp>", "<setcomp>", "<dictcomp>"}


def _caller(frame: FrameType) -> FrameType | None:
    caller = frame.f_back
    while caller is not None and caller.f_code.co_name in _COMPREHENSIONS:
        caller = caller.f_back
    return caller


def explain(condition: Callable[[], object]) -> str:
    """Evaluate a condition once more, and list what the functions that it called have returned.

    `lambda: running("web") == 3` only ever says False. The reader of a failure needs the count.
    """
    own_frame = sys._getframe()
    lines: deque[str] = deque(maxlen=SHOWN_CALLS)

    def note_return(frame: FrameType, event: str, value: object) -> None:
        name, caller = frame.f_code.co_name, _caller(frame)
        if event == "return" and name not in _COMPREHENSIONS and caller and caller.f_back is own_frame:
            lines.append(f"{name}() returned {value!r:.{SHOWN_CHARACTERS}}")

    earlier = sys.getprofile()
    sys.setprofile(note_return)
    try:
        condition()
    except Exception as error:  # noqa: BLE001 (the report of the failure must not fail)
        lines.append(f"the condition raised {error!r}")
    finally:
        sys.setprofile(earlier)
    return "".join(f"\n  {line}" for line in lines)
