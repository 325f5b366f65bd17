"""Compiles a seccomp profile to BPF once, instead of in every start of a container.

libseccomp takes about 12 ms for the default profile and its three x86 architectures: as much as all else that
crun does. crun takes a ready filter in the annotation `run.oci.seccomp_bpf_data`; what comes out here is what
crun would make (a test compares them), shortened and with ENOSYS for unknown calls. runc ignores the
annotation, compiles, and adds ENOSYS by itself.
"""

import base64
import ctypes
import itertools
import logging
import os
from functools import lru_cache
from typing import Any

import msgspec

from cluster.files import closing_fd
from cluster.libc import libc
from worker.runtime.security.enosys import with_enosys
from worker.runtime.security.ranges import shortened

log = logging.getLogger("shoal.runtime")

ANNOTATION = "run.oci.seccomp_bpf_data"

_ACTIONS = {
    "SCMP_ACT_ALLOW": 0x7FFF0000, "SCMP_ACT_LOG": 0x7FFC0000, "SCMP_ACT_TRACE": 0x7FF00000,
    "SCMP_ACT_ERRNO": 0x00050000, "SCMP_ACT_TRAP": 0x00030000,
    "SCMP_ACT_KILL": 0, "SCMP_ACT_KILL_THREAD": 0, "SCMP_ACT_KILL_PROCESS": 0x80000000,
}  # fmt: skip
_WITH_ERRNO = ("SCMP_ACT_ERRNO", "SCMP_ACT_TRACE")
_LETTING_PASS = ("SCMP_ACT_ALLOW", "SCMP_ACT_LOG", "SCMP_ACT_TRACE")
_OPERATORS = {
    "SCMP_CMP_NE": 1, "SCMP_CMP_LT": 2, "SCMP_CMP_LE": 3, "SCMP_CMP_EQ": 4,
    "SCMP_CMP_GE": 5, "SCMP_CMP_GT": 6, "SCMP_CMP_MASKED_EQ": 7,
}  # fmt: skip
_UNKNOWN_SYSCALL = -1
_EEXIST = 17
_X32, _X86_64, _X32_BIT = 0x4000003E, 0xC000003E, 1 << 30
"""libseccomp's tokens are the audit architectures, except for x32: to the kernel that is x86-64 with a bit in
each number."""
_COMMON_NUMBERS = 512
"""Below this Linux counts its calls up; above are an architecture's private ones, as ARM's and x32's."""


class _Compare(ctypes.Structure):
    _fields_ = (("arg", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64))


@lru_cache(maxsize=1)
def _library() -> ctypes.CDLL | None:
    try:
        library = ctypes.CDLL("libseccomp.so.2")
    except OSError:
        log.warning("libseccomp.so.2 is missing: containers start more slowly, and get EPERM for new calls")
        return None
    library.seccomp_init.restype = ctypes.c_void_p
    library.seccomp_init.argtypes = (ctypes.c_uint32,)
    library.seccomp_release.argtypes = (ctypes.c_void_p,)
    library.seccomp_arch_add.argtypes = (ctypes.c_void_p, ctypes.c_uint32)
    library.seccomp_arch_resolve_name.restype = ctypes.c_uint32
    library.seccomp_arch_native.restype = ctypes.c_uint32
    library.seccomp_syscall_resolve_num_arch.restype = ctypes.c_void_p
    library.seccomp_syscall_resolve_num_arch.argtypes = (ctypes.c_uint32, ctypes.c_int)
    library.seccomp_export_bpf.argtypes = (ctypes.c_void_p, ctypes.c_int)
    library.seccomp_rule_add_array.argtypes = (
        ctypes.c_void_p, ctypes.c_uint32, ctypes.c_int, ctypes.c_uint, ctypes.POINTER(_Compare)
    )  # fmt: skip
    return library


@lru_cache(maxsize=16)
def compiled(profile: bytes) -> str:
    """Return the base64 BPF filter of an OCI seccomp section; empty if the OCI runtime must compile it."""
    library = _library()
    section = msgspec.json.decode(profile)
    if library is None:
        return ""
    try:
        return base64.b64encode(_compile(library, section)).decode()
    except (KeyError, OSError) as error:
        log.warning("seccomp profile left to the OCI runtime", extra={"why": str(error)})
        return ""


def _action(name: str, error: int | None) -> int:
    return _ACTIONS[name] | (1 if error is None else error) if name in _WITH_ERRNO else _ACTIONS[name]


def _compile(library: ctypes.CDLL, section: dict[str, Any]) -> bytes:
    default = _action(section["defaultAction"], section.get("defaultErrnoRet"))
    context = library.seccomp_init(default)
    if not context:
        raise OSError("seccomp_init failed")
    try:
        tokens = {library.seccomp_arch_native()}
        for name in section["architectures"]:
            token = library.seccomp_arch_resolve_name(name.removeprefix("SCMP_ARCH_").lower().encode())
            result = library.seccomp_arch_add(context, token)
            if result < 0 and result != -_EEXIST:
                raise OSError(-result, f"architecture {name}")
            tokens.add(token)
        for rule in section["syscalls"]:
            _add(library, context, rule, default)
        program = shortened(_export(library, context))
    finally:
        library.seccomp_release(context)
    if section["defaultAction"] in _LETTING_PASS:
        return program
    named = {name for rule in section["syscalls"] for name in rule["names"]}
    unknown: dict[int, list[range]] = {}
    for token in sorted(tokens):
        unknown.setdefault(_X86_64 if token == _X32 else token, []).extend(_unknown(library, token, named))
    return with_enosys(program, default, unknown)


def _unknown(library: ctypes.CDLL, token: int, named: set[str]) -> list[range]:
    """An architecture's calls that are newer than all that a profile names, or that libseccomp lacks."""
    first = _X32_BIT if token == _X32 else 0
    names = {number: _name(library, token, number) for number in range(first, first + _COMMON_NUMBERS)}
    last = max((number for number, name in names.items() if name in named), default=None)
    if last is None:
        return []
    spans = []
    for lacking, group in itertools.groupby(range(first, last), lambda number: not names[number]):
        if lacking:
            numbers = list(group)
            spans.append(range(numbers[0], numbers[-1] + 1))
    return [*spans, range(last + 1, first + _X32_BIT)]


def _name(library: ctypes.CDLL, token: int, number: int) -> str:
    address = library.seccomp_syscall_resolve_num_arch(token, number)
    if not address:
        return ""
    try:
        return ctypes.string_at(address).decode()
    finally:
        libc.free(ctypes.c_void_p(address))


def _add(library: ctypes.CDLL, context: int, rule: dict[str, Any], default: int) -> None:
    action = _action(rule["action"], rule.get("errnoRet"))
    if action == default:
        return
    arguments = rule.get("args") or []
    compares = [
        _Compare(item["index"], _OPERATORS[item["op"]], item["value"], item.get("valueTwo", 0))
        for item in arguments
    ]
    # Several conditions on one argument are alternatives: a rule each.
    indexes = [item["index"] for item in arguments]
    groups = [compares] if len(set(indexes)) == len(indexes) else [[item] for item in compares]
    for name in rule["names"]:
        number = library.seccomp_syscall_resolve_name(name.encode())
        if number == _UNKNOWN_SYSCALL:
            continue  # newer than this libseccomp
        for group in groups:
            array = (_Compare * len(group))(*group)
            result = library.seccomp_rule_add_array(context, action, number, len(group), array)
            if result < 0:
                raise OSError(-result, f"rule for {name}")


def _export(library: ctypes.CDLL, context: int) -> bytes:
    with closing_fd(os.memfd_create("seccomp")) as descriptor:
        result = library.seccomp_export_bpf(context, descriptor)
        if result < 0:
            raise OSError(-result, "seccomp_export_bpf")
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0)
