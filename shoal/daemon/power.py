"""Notes a SIGPWR that comes while shoald loads, before its event loop takes the signal.

A handler does it, since children would inherit a signal that is blocked or ignored.
"""

import signal

_received: list[int] = []


def hold() -> None:
    """Note SIGPWR from now on, in place of its default action, which ends the process."""
    if hasattr(signal, "SIGPWR"):  # only Linux has it
        signal.signal(signal.SIGPWR, lambda number, _: _received.append(number))


def held() -> bool:
    """Return whether SIGPWR has come since `hold`."""
    return bool(_received)
