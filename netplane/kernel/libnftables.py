"""Wraps libnftables.so.1, to run nft commands as one transaction in this process."""

import ctypes
import threading
from typing import Protocol

from netplane.errors import NetworkError

_LINES_OF_ERRORS = 12
"""An error takes three: the message, the rule, and a mark below the place."""


class Rules(Protocol):
    """This interface reads and writes the host's nftables rules."""

    def run(self, commands: str) -> None:
        """Run nft commands atomically. Raises NetworkError with nft's message."""

    def list(self, what: str) -> str:
        """Return the output of `nft list …`. Raises NetworkError if the object does not exist."""

    def close(self) -> None:
        """Close the context, which releases its namespace."""


class LibNftables:
    """This class wraps an nft context in the network namespace of the thread that creates it."""

    def __init__(self) -> None:
        try:
            library = ctypes.CDLL("libnftables.so.1")
        except OSError as error:
            raise NetworkError(f"libnftables is missing (Debian: libnftables1): {error}") from error
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        library.nft_ctx_free.argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_get_error_buffer", "nft_ctx_get_output_buffer"):
            getattr(library, name).restype = ctypes.c_char_p
            getattr(library, name).argtypes = [ctypes.c_void_p]
        library.nft_ctx_buffer_error.argtypes = [ctypes.c_void_p]
        library.nft_ctx_buffer_output.argtypes = [ctypes.c_void_p]
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        self._library = library
        self._lock = threading.Lock()
        self._context: int | None = library.nft_ctx_new(0)
        if not self._context:
            raise NetworkError("libnftables gave no context")
        library.nft_ctx_buffer_error(self._context)
        library.nft_ctx_buffer_output(self._context)

    def run(self, commands: str) -> None:
        """Run nft commands atomically."""
        self._run(commands)

    def list(self, what: str) -> str:
        """Return the output of `nft list …`. Raises NetworkError if the object does not exist."""
        return self._run(f"list {what}\n")

    def _run(self, commands: str) -> str:
        with self._lock:
            if self._context is None:
                raise NetworkError("the nft context is closed")
            failed = self._library.nft_run_cmd_from_buffer(self._context, commands.encode())
            output: bytes = self._library.nft_ctx_get_output_buffer(self._context) or b""
            error: bytes = self._library.nft_ctx_get_error_buffer(self._context) or b""
        if failed:
            raise NetworkError(f"nftables: {beginning(error.decode(errors='replace').strip())}")
        return output.decode(errors="replace")

    def close(self) -> None:
        """Free the context; it keeps its namespace alive."""
        with self._lock:
            if self._context is not None:
                self._library.nft_ctx_free(self._context)
                self._context = None


def beginning(errors: str) -> str:
    """Return nft's first errors and a count of further lines: without a kernel feature, every rule fails."""
    lines = errors.splitlines()
    if len(lines) <= _LINES_OF_ERRORS:
        return errors
    return "\n".join([*lines[:_LINES_OF_ERRORS], f"and {len(lines) - _LINES_OF_ERRORS} more lines"])
