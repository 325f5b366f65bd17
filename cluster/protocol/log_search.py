"""A log search finds a service's lines on all nodes, also those of tasks that the managers have forgotten."""

import msgspec

from cluster.rbac import Stacks

MAX_LINE = 4 << 20
"""A search returns so many bytes of a line, and marks a longer one as cut."""
WINDOW = 256 << 10
"""A node sends no more lines of a request while this weight of them is unread (`LogRead`)."""


def weight(data: bytes) -> int:
    """Return about how many bytes of memory a chunk with this data takes."""
    return len(data) + 256


class LogSearch(msgspec.Struct, frozen=True):
    """A search is for `text` in the logs of the service `name`, if that is in `stacks` (none: any stack)."""

    name: str
    text: str = ""
    stacks: tuple[str, ...] = ()
    announce: bool = False
    """First send a chunk of stream 0 for each removed task, with its `payloads`. It comes whether or not the
    text is found, so that a refusal tells nothing of the log."""
    patterns: tuple[str, ...] = ()
    """These of `stacks` are patterns."""

    def covers(self, stack: str) -> bool:
        """Return whether the logs of a stack's service are searched."""
        return not self.stacks or stack in Stacks(self.stacks, self.patterns)

    def matches(self, line: bytes) -> bool:
        """Return whether a line has the text, in any case."""
        return not self.text or self.text.casefold() in line.decode(errors="replace").casefold()


class FoundLine(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    """This is a line of a task's log, or else a `warning` or an `error` that says what is missing."""

    time: int = 0
    stream: int = 0
    task: str = ""
    node: str = ""
    data: bytes = b""
    warning: str = ""
    error: str = ""
    withheld: bool = False
    """The warning is of logs that exist, but that the caller may not read."""
