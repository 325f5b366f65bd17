"""Tells a build's progress in one line for each step that makes files, and keeps the steps' last lines."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from cluster.errors import ShoalError
from worker.build.syntax.dockerfile import Instruction
from worker.build.syntax.stages import Stage
from worker.images.progress import Progress

_LAST_LINES, _LIVE_LINES, _LAST_BYTES, _WIDTH = 20, 6, 8 << 10, 100
_TOLD = ("FROM", "RUN", "COPY", "ADD")
"""The other instructions only change settings, and are named if they fail."""


class ProgressLines:
    """This class implements `worker.build.options.Reports`."""

    def __init__(self, tell: Callable[[str], object]) -> None:
        self.tell = tell
        self.failure = ""
        """The first step that failed, with the cause and its last lines."""
        self._stages: list[_Steps] = []
        self._waits: list[str] = []

    def activities(self) -> dict[str, list[str]]:
        """Return the steps that run, with their last lines; between steps, what is waited for."""
        steps = {each.title: each.last_lines(_LIVE_LINES) for each in self._stages if each.active}
        return steps or {wait: [] for wait in self._waits[-1:]}

    @contextmanager
    def waiting(self, activity: str) -> Iterator[None]:
        """Name what the build does meanwhile."""
        self._waits.append(activity)
        try:
            yield
        finally:
            self._waits.remove(activity)

    @contextmanager
    def loading(self, image: str) -> Iterator[Progress]:
        """Yield the callback for the progress of an image's pull."""

        def progress(line: Mapping[str, Any]) -> None:
            if "id" in line and "progressDetail" not in line:  # the first; those of layers have details
                self.tell(f"pulling {image}")

        try:
            with self.waiting(f"getting the image {image}"):
                yield progress
        except (ShoalError, OSError) as error:
            self.failure = self.failure or f"the Dockerfile's image {image}: {error}"
            raise

    def of_stage(self, stage: Stage, instructions: Sequence[Instruction]) -> "_Steps":
        """Return the reporter for a stage that runs these instructions after its FROM."""
        self._stages.append(_Steps(self, f"{stage.name} " if stage.name else "", len(instructions) + 1))
        return self._stages[-1]

    def warn(self, text: str) -> None:
        """Tell a warning."""
        self.tell(f"warning: {text}")


class _Steps:
    """A command is told when it starts, and other steps when it is known whether they were cached."""

    def __init__(self, lines: ProgressLines, stage: str, total: int) -> None:
        self._lines, self._stage, self._total = lines, stage, total
        self._number = self._line = 0
        self._step, self._told, self._output = "", True, b""
        self.active = False

    @property
    def title(self) -> str:
        return f"[{self._stage}{self._number}/{self._total}] {self._step}"

    def last_lines(self, count: int) -> list[str]:
        return self._output.decode(errors="replace").splitlines()[-count:]

    def step(self, instruction: Instruction) -> None:
        text = " ".join(instruction.source.split())
        self._number, self._line = self._number + 1, instruction.line
        self._step = text if len(text) <= _WIDTH else f"{text[: _WIDTH - 1]}…"
        self._told, self._output = not text.upper().startswith(_TOLD), b""
        self.active = self._number > 1  # FROM only waits for another stage

    def cached(self) -> None:
        self._tell(" (cached)")

    def running(self, container: str) -> None:
        self._tell()

    def output(self, stream: int, data: bytes) -> None:
        self._output = (self._output + data)[-_LAST_BYTES:]

    def made(self, image: str) -> None:
        self.active = False
        self._tell()

    def failed(self, why: str) -> None:
        last = self.last_lines(_LAST_LINES)
        text = "\n  ".join((f"Dockerfile line {self._line}, {self._step}: {why}", *last))
        self._lines.failure = self._lines.failure or text

    def end(self) -> None:
        pass

    def _tell(self, remark: str = "") -> None:
        if not self._told:
            self._told = True
            self._lines.tell(self.title + remark)
