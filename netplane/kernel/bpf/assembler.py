"""This is a minimal eBPF assembler for Shoal's programs, with named instructions and labelled jumps.

Encodings are those of linux/bpf.h and the kernel's instruction set document (RFC 9669).
"""

import struct
import sys
from collections.abc import Mapping

R0, R1, R2, R3, R4, R5, R6, R7, R8, R9, FRAME = 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10
BYTE, HALF, WORD, DOUBLE = 0x10, 0x08, 0x00, 0x18  # 1, 2, 4 and 8 bytes

_LOAD, _STORE_VALUE, _STORE, _ALU32, _JUMP, _ALU64 = 0x61, 0x62, 0x63, 0x04, 0x05, 0x07
_MOVE, _ADD, _MODULO, _AND, _XOR, _RIGHT, _BIG_ENDIAN = 0xB0, 0x00, 0x90, 0x50, 0xA0, 0x70, 0xD8
_FROM_REGISTER = 0x08
_ATOMIC, _FETCH = 0xC3, 0x01
_EQUAL, _GREATER, _ANY, _NOT_EQUAL, _ALWAYS, _CALL, _EXIT = 0x10, 0x20, 0x40, 0x50, 0x00, 0x80, 0x90
_MAP_DESCRIPTOR = 1


class Program:
    """A program collects eBPF instructions until they are assembled."""

    def __init__(self) -> None:
        self._instructions: list[tuple[int, int, int, int, str]] = []
        self._labels: dict[str, int] = {}

    def _add(self, code: int, to: int = 0, by: int = 0, offset: int | str = 0, value: int | str = 0) -> None:
        label = offset if isinstance(offset, str) else value if isinstance(value, str) else ""
        self._instructions.append(
            (
                code,
                by << 4 | to if sys.byteorder == "little" else to << 4 | by,
                offset if isinstance(offset, int) else 0,
                value if isinstance(value, int) else 0,
                label,
            )
        )

    def label(self, name: str) -> None:
        """Define the jump target `name` at the next instruction."""
        self._labels[name] = len(self._instructions)

    def move(self, to: int, by: int) -> None:
        """Copy the register `by` to the register `to`."""
        self._add(_ALU64 | _MOVE | _FROM_REGISTER, to, by)

    def set(self, to: int, value: int) -> None:
        """Set a register to a constant."""
        self._add(_ALU64 | _MOVE, to, value=value)

    def set_large(self, to: int, value: int) -> None:
        """Set a register to an unsigned 64-bit constant."""
        low, high = struct.unpack("<ii", struct.pack("<Q", value))
        self._add(0x18, to, value=low)
        self._add(0, value=high)

    def point(self, to: int, offset: int) -> None:
        """Set a register to the address of a stack offset."""
        self.move(to, FRAME)
        self.add(to, offset)

    def add(self, to: int, value: int) -> None:
        """Add a constant to a register."""
        self._add(_ALU64 | _ADD, to, value=value)

    def add_other(self, to: int, by: int) -> None:
        """Add the register `by` to the register `to`."""
        self._add(_ALU64 | _ADD | _FROM_REGISTER, to, by)

    def mask(self, to: int, bits: int) -> None:
        """Clear all bits of a register except `bits`."""
        self._add(_ALU64 | _AND, to, value=bits)

    def flip(self, to: int, bits: int) -> None:
        """Invert these bits of a register."""
        self._add(_ALU64 | _XOR, to, value=bits)

    def shift_right(self, to: int, count: int) -> None:
        """Shift a register right by `count` bits."""
        self._add(_ALU64 | _RIGHT, to, value=count)

    def swap(self, to: int) -> None:
        """Convert a register's lowest 16 bits to or from network byte order, and clear the rest."""
        self._add(_ALU32 | _BIG_ENDIAN, to, value=16)

    def modulo(self, to: int, by: int) -> None:
        """Set `to` to the remainder of its unsigned 32-bit division by the register `by`."""
        self._add(_ALU32 | _MODULO | _FROM_REGISTER, to, by)

    def load(self, to: int, by: int, offset: int, size: int = WORD) -> None:
        """Load the register `to` from the address in `by` plus `offset`."""
        self._add(_LOAD | size, to, by, offset)

    def store(self, to: int, offset: int, by: int, size: int = WORD) -> None:
        """Store the register `by` at the address in `to` plus `offset`."""
        self._add(_STORE | size, to, by, offset)

    def store_value(self, to: int, offset: int, value: int, size: int = WORD) -> None:
        """Store a constant at the address in `to` plus `offset`."""
        self._add(_STORE_VALUE | size, to, 0, offset, value)

    def take_number(self, at: int, offset: int, by: int) -> None:
        """Atomically add `by` to the word at `at` plus `offset`; `by` gets the old value (Linux 5.12)."""
        self._add(_ATOMIC, at, by, offset, _ADD | _FETCH)

    def map(self, to: int, name: str) -> None:
        """Load a reference to the named map into a register."""
        self._add(0x18, to, _MAP_DESCRIPTOR, 0, name)
        self._add(0)

    def call(self, helper: int) -> None:
        """Call a kernel helper: it takes arguments in R1 to R5, clobbers them, and returns in R0."""
        self._add(_JUMP | _CALL, value=helper)

    def jump(self, label: str) -> None:
        """Go to a label."""
        self._add(_JUMP | _ALWAYS, offset=label)

    def jump_if(self, register: int, value: int, label: str) -> None:
        """Jump to a label if a register equals a constant."""
        self._add(_JUMP | _EQUAL, register, 0, label, value)

    def jump_unless(self, register: int, value: int, label: str) -> None:
        """Jump to a label unless a register equals a constant."""
        self._add(_JUMP | _NOT_EQUAL, register, 0, label, value)

    def jump_if_any(self, register: int, bits: int, label: str) -> None:
        """Go to a label if a register has one of these bits."""
        self._add(_JUMP | _ANY, register, 0, label, bits)

    def jump_if_other(self, one: int, other: int, label: str) -> None:
        """Go to a label if two registers differ."""
        self._add(_JUMP | _NOT_EQUAL | _FROM_REGISTER, one, other, label)

    def jump_if_greater(self, one: int, other: int, label: str) -> None:
        """Go to a label if a register is greater than another, without sign."""
        self._add(_JUMP | _GREATER | _FROM_REGISTER, one, other, label)

    def exit(self, value: int | None = None) -> None:
        """Exit with a return value, or with R0 if `value` is None."""
        if value is not None:
            self.set(R0, value)
        self._add(_JUMP | _EXIT)

    def assemble(self, maps: Mapping[str, int]) -> bytes:
        """Return the program's bytecode, with the file descriptors of its maps filled in."""
        encoded = []
        for place, (code, registers, offset, value, label) in enumerate(self._instructions):
            if label and code == 0x18:
                value = maps[label]
            elif label:
                offset = self._labels[label] - place - 1
            encoded.append(struct.pack("=BBhi", code, registers, offset, value))
        return b"".join(encoded)
