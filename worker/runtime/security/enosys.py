"""A seccomp filter answers ENOSYS to the system calls that it does not know, as runc's do.

C libraries try a new call first, and fall back to an old one only on ENOSYS. libseccomp can't say that, so
the compiled filter is changed: where it would take its default action, it first looks at the call's number.
Nothing that was refused is allowed by this. Format: classic BPF over `struct seccomp_data` (seccomp(2)).
"""

import struct
from collections.abc import Mapping, Sequence

_INSTRUCTION = struct.Struct("=HBBI")  # struct sock_filter: code, jump if true, jump if false, constant
_LOAD, _JUMP, _IF_EQUAL, _IF_ABOVE, _IF_AT_LEAST, _RETURN = 0x20, 0x05, 0x15, 0x25, 0x35, 0x06
_NUMBER, _ARCHITECTURE = 0, 4  # offsets in struct seccomp_data
_ENOSYS = 0x00050000 | 38


def with_enosys(program: bytes, default: int, unknown: Mapping[int, Sequence[range]]) -> bytes:
    """Return a filter that answers ENOSYS, in place of its `default` action, to the `unknown` numbers of
    each audit architecture."""
    old = list(_INSTRUCTION.iter_unpack(program))
    new = [
        (_JUMP, 0, 0, len(old) - at - 1) if (each[0], each[3]) == (_RETURN, default) else each
        for at, each in enumerate(old)
    ]
    for architecture, spans in unknown.items():
        tests = [(_LOAD, 0, 0, _NUMBER)]
        for span in spans:
            tests += [(_IF_AT_LEAST, 0, 2, span[0]), (_IF_ABOVE, 1, 0, span[-1]), (_RETURN, 0, 0, _ENOSYS)]
        new += [(_LOAD, 0, 0, _ARCHITECTURE), (_IF_EQUAL, 1, 0, architecture), (_JUMP, 0, 0, len(tests))]
        new += tests
    new.append((_RETURN, 0, 0, default))
    return b"".join(_INSTRUCTION.pack(*each) for each in new)
