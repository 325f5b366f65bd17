"""Tells a build's progress in one line for each step, and keeps a failing step's last lines."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from cluster.errors import ShoalError
from worker.build.syntax.dockerfile import Instruction
from worker.build.syntax.stages import Stage
from worker.images.progress import Progress

_LAST_LINES, _LAST_BYTES, _WIDTH = 20, 8 << 10, 100


class ProgressLines:
    """This class implements `worker.build.options.Reports`."""

    def __init__(self, tell: Callable[[str], object]) -> None:
        self.tell = tell
        self.failure = ""
        """The first step that failed, with the cause and its last lines."""

    @contextmanager
    def loading(self, image: str) -> Iterator[Progress]:
        """Yield the callback for the progress of an image's pull."""

        def progress(line: Mapping[str, Any]) -> None:
            if "id" in line and "progressDetail" not in line:  # the first; those of layers have details
                self.tell(f"pulling {image}")

        try:
            yield progress
        except (ShoalError, OSError) as error:
            self.failure = self.failure or f"the Dockerfile's image {image}: {error}"
            raise

    def of_stage(self, stage: Stage, instructions: Sequence[Instruction]) -> "_Steps":
        """Return the reporter for a stage that runs these instructions after its FROM."""
        return _Steps(self, f"{stage.name} " if stage.name else "", len(instructions) + 1)

    def warn(self, text: str) -> None:
        """Tell a warning."""
        self.tell(f"warning: {text}")


class _Steps:
    """A command is told when it starts, and other steps when it is known whether they were cached."""

    def __init__(self, lines: ProgressLines, stage: str, total: int) -> None:
        self._lines, self._stage, self._total = lines, stage, total
        self._number = self._line = 0
        self._step, self._told, self._output = "", True, b""

    def step(self, instruction: Instruction) -> None:
        text = " ".join(instruction.source.split())
        self._number, self._line = self._number + 1, instruction.line
        self._step = text if len(text) <= _WIDTH else f"{text[: _WIDTH - 1]}…"
        self._told, self._output = False, b""

    def cached(self) -> None:
        self._tell(" (cached)")

    def running(self, container: str) -> None:
        self._tell()

    def output(self, stream: int, data: bytes) -> None:
        self._output = (self._output + data)[-_LAST_BYTES:]

    def made(self, image: str) -> None:
        self._tell()

    def failed(self, why: str) -> None:
        last = self._output.decode(errors="replace").splitlines()[-_LAST_LINES:]
        text = "\n  ".join((f"Dockerfile line {self._line}, {self._step}: {why}", *last))
        self._lines.failure = self._lines.failure or text

    def end(self) -> None:
        pass

    def _tell(self, remark: str = "") -> None:
        if not self._told:
            self._told = True
            self._lines.tell(f"[{self._stage}{self._number}/{self._total}] {self._step}{remark}")
