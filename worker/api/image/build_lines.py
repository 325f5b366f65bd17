"""Formats the progress of `POST /build` as the legacy builder's lines."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from worker.build.syntax.dockerfile import Instruction
from worker.build.syntax.stages import Stage
from worker.images.oci.digest import short
from worker.images.progress import Progress, ignore

_END = object()
_RED, _PLAIN = "\x1b[91m", "\x1b[0m"
"""These color codes surround a command's stderr."""


class Lines:
    """Lines queues a build's output. Parallel stages are shown one after the other, in file order."""

    def __init__(self, *, quiet: bool) -> None:
        self.quiet = quiet
        self._ready: asyncio.Queue[Any] = asyncio.Queue()
        self._stages: list[StageLines] = []
        self._total = self._told = 0
        self.warnings: list[str] = []
        self.begun = False
        """The build has reached its first FROM, so clients expect a failure as a line, not as a status."""

    def add(self, line: Mapping[str, Any]) -> None:
        """Queue a line for the client."""
        self._ready.put_nowait(line)

    def end(self) -> None:
        """Flush all stages and end the output."""
        for stage in self._stages:
            self._flush(stage)
        self._ready.put_nowait(_END)

    @contextmanager
    def loading(self, image: str) -> Iterator[Progress]:
        """Yield the callback for the progress of an image's pull."""
        self.begun = not self.quiet
        yield ignore if self.quiet else self.add

    def warn(self, text: str) -> None:
        """Keep a warning for the end of the output."""
        self.warnings.append(text)

    def of_stage(self, stage: Stage, instructions: Sequence[Instruction]) -> "StageLines":
        """Return the reporter for a stage that runs these instructions after its FROM."""
        self._total += len(instructions) + 1
        lines = StageLines(self)
        self._stages.append(lines)
        return lines

    def heard(self) -> None:
        """Send the buffered lines that are next in order, after a stage has reported something."""
        while self._stages:
            self._flush(self._stages[0])
            if not self._stages[0].over:
                return
            self._stages.pop(0)

    def _flush(self, stage: "StageLines") -> None:
        for line in stage.take():
            if "step" in line:
                self._told += 1
                line = {"stream": f"Step {self._told}/{self._total} : {line['step']}\n"}
            if not self.quiet:
                self.add(line)

    def __aiter__(self) -> "Lines":
        return self

    async def __anext__(self) -> Mapping[str, Any]:
        line = await self._ready.get()
        if line is _END:
            raise StopAsyncIteration
        message: Mapping[str, Any] = line
        return message


class StageLines:
    """This class implements `worker.build.options.Report` with the legacy builder's lines."""

    def __init__(self, lines: Lines) -> None:
        self._lines = lines
        self._waiting: list[Mapping[str, Any]] = []
        self.over = False

    def take(self) -> list[Mapping[str, Any]]:
        """Return and clear the buffered lines."""
        waiting, self._waiting = self._waiting, []
        return waiting

    def step(self, instruction: Instruction) -> None:
        """Report that an instruction begins."""
        self._queue_line({"step": instruction.source})

    def cached(self) -> None:
        """Report that the instruction's result was cached."""
        self._queue_line({"stream": " ---> Using cache\n"})

    def running(self, container: str) -> None:
        """Report the container in which the instruction's command runs."""
        self._queue_line({"stream": f" ---> Running in {container[:12]}\n"})

    def output(self, stream: int, data: bytes) -> None:
        """Report the command's output."""
        text = data.decode(errors="replace")
        self._queue_line({"stream": text if stream == 1 else f"{_RED}{text}{_PLAIN}"})

    def made(self, image: str) -> None:
        """Report the image that the instruction produced."""
        self._queue_line({"stream": f" ---> {short(image) if image else ''}\n"})

    def failed(self, why: str) -> None:
        """Report nothing: the response's last line carries the error."""

    def end(self) -> None:
        """End the stage, so that the output of later stages can be sent."""
        self.over = True
        self._lines.heard()

    def _queue_line(self, line: Mapping[str, Any]) -> None:
        self._waiting.append(line)
        self._lines.heard()
