"""The child process of a capture. It reads commands from standard input, and exits when that input is closed.

Run it as `python -m worker.replicated_volumes.capture.process`.
"""

import contextlib
import os
import resource
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

import msgspec

from worker.replicated_volumes.capture import messages, removed
from worker.replicated_volumes.capture.messages import DATA, FRAME, MESSAGE, Command, Reply
from worker.replicated_volumes.capture.reader import Reader

_PIECE = 256 << 10


class _Process:
    def __init__(self, commands: BinaryIO, output: BinaryIO) -> None:
        self._commands, self._output = commands, output
        self._data = bytearray()
        self._readers: dict[str, Reader] = {}

    def run(self) -> None:
        while content := self._frame():
            try:
                reply = self._obey(msgspec.msgpack.decode(content, type=Command))
            except removed.InTheWay as error:
                reply = Reply(error=str(error), is_transient=True)
            except (OSError, ValueError) as error:
                reply = Reply(error=str(error))
            self._flush()
            self._output.write(messages.frame(MESSAGE, msgspec.msgpack.encode(reply)))
            self._output.flush()
        for reader in self._readers.values():
            reader.close()

    def _obey(self, command: Command) -> Reply:
        if isinstance(command, messages.Open):
            folder, scratch = Path(os.fsdecode(command.folder)), Path(os.fsdecode(command.scratch))
            reader = self._readers[command.volume] = Reader(
                folder, scratch, self._write, command.pids, command.synced_at, is_flat=command.is_flat
            )
            return Reply(is_small=reader.is_small)
        reader = self._readers[command.volume]
        match command:
            case messages.Walk():
                return reader.walk(self._input())
            case messages.SecondPass():
                return reader.second_pass(command.held, command.pids)
            case messages.CatchUp():
                return reader.catch_up(command.held, command.pids, is_frozen=command.is_frozen)
            case messages.Finish():
                return reader.finish(command.added, is_flat=command.is_flat)
            case messages.WriteIndex():
                return reader.write_index()

    def _frame(self) -> bytes:
        head = self._commands.read(FRAME.size)
        return self._commands.read(FRAME.unpack(head)[1]) if len(head) == FRAME.size else b""

    def _input(self) -> Iterator[bytes]:
        """Yield the data frames that follow a command, until an empty frame."""
        return iter(self._frame, b"")

    def _write(self, data: bytes) -> None:
        """Collect small writes into one frame. Large writes are sent without a copy."""
        if len(self._data) + len(data) > _PIECE:
            self._flush()
        if len(data) >= _PIECE:
            self._send(data)
        else:
            self._data += data

    def _flush(self) -> None:
        self._send(self._data)
        self._data.clear()

    def _send(self, data: bytes | bytearray) -> None:
        with memoryview(data) as view:
            for start in range(0, len(view), _PIECE):
                with view[start : start + _PIECE] as piece:
                    self._output.write(FRAME.pack(DATA, len(piece)))
                    self._output.write(piece)


def _main() -> None:
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # each large late file takes a descriptor
    with contextlib.suppress(BrokenPipeError):  # shoald has died
        _Process(sys.stdin.buffer, sys.stdout.buffer).run()


if __name__ == "__main__":
    _main()
