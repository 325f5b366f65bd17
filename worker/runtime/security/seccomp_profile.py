"""Converts users' seccomp profiles, in Docker's or OCI's format, to OCI's.

https://docs.docker.com/engine/security/seccomp/ and config-linux.md of the OCI's runtime-spec.
"""

from typing import Annotated

import msgspec

from cluster.api.field_case import spelled
from cluster.errors import InvalidArgument
from cluster.values import json_text
from worker.syscalls import release_at_least

_GO_ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64", "i686": "x86", "armv7l": "arm", "armv8l": "arm"}
_Version = Annotated[str, msgspec.Meta(pattern=r"^(\d+\.\d+)?$")]
_Number = Annotated[int, msgspec.Meta(ge=0)]


class _Part(msgspec.Struct, frozen=True, rename="camel"):
    """Base: the format's names; what it has besides (comments) is left out."""


class _Filter(_Part, frozen=True):
    """Where a rule holds, or doesn't."""

    caps: tuple[str, ...] | None = None
    arches: tuple[str, ...] | None = None
    min_kernel: _Version = ""


class _Argument(_Part, frozen=True):
    index: _Number
    value: _Number
    op: str
    value_two: _Number = 0


class _Rule(_Part, frozen=True, omit_defaults=True):
    action: str
    names: tuple[str, ...] | None = None
    errno_ret: _Number | None = None
    args: tuple[_Argument, ...] | None = None
    name: str = ""
    includes: _Filter | None = None
    excludes: _Filter | None = None


class _Architecture(_Part, frozen=True):
    architecture: str
    sub_architectures: tuple[str, ...] | None = None


class Profile(_Part, frozen=True, omit_defaults=True):
    """In a seccomp profile, `arch_map` overrides `architectures` if it lists this machine's."""

    default_action: str
    default_errno_ret: _Number | None = None
    flags: tuple[str, ...] | None = None
    architectures: tuple[str, ...] | None = None
    arch_map: tuple[_Architecture, ...] | None = None
    syscalls: tuple[_Rule, ...] | None = None


def parse(text: str) -> Profile:
    """Parse a profile from JSON. Raises InvalidArgument, which says what is wrong and where."""
    given = json_text.parse(text, "the seccomp profile")
    try:
        return msgspec.convert(spelled(given, Profile), Profile)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise InvalidArgument(f"the seccomp profile can't be read: {error}") from error


def custom_profile(text: str, capabilities: frozenset[str], machine: str, native: str) -> msgspec.Raw:
    """Return a profile's rules for a container with these capabilities, as OCI JSON.

    `machine` is the kernel's name for the architecture, `native` seccomp's.
    """
    profile = parse(text)
    architecture = _GO_ARCHITECTURE.get(machine, machine)
    architectures = profile.architectures or ()
    for entry in profile.arch_map or ():
        if entry.architecture == native:
            architectures = (native, *(entry.sub_architectures or ()))
    rules = tuple(
        msgspec.structs.replace(rule, names=rule.names or (rule.name,), name="", includes=None, excludes=None)
        for rule in profile.syscalls or ()
        if _applies(rule, architecture, capabilities)
    )
    made = msgspec.structs.replace(profile, architectures=architectures, arch_map=None, syscalls=rules)
    return msgspec.Raw(msgspec.json.encode(made))


def _applies(rule: _Rule, architecture: str, capabilities: frozenset[str]) -> bool:
    include, exclude = rule.includes or _Filter(), rule.excludes or _Filter()
    return not (
        (include.arches and architecture not in include.arches)
        or not capabilities.issuperset(include.caps or ())
        or (include.min_kernel and not _kernel_at_least(include.min_kernel))
        or architecture in (exclude.arches or ())
        or capabilities.intersection(exclude.caps or ())
        or (exclude.min_kernel and _kernel_at_least(exclude.min_kernel))
    )


def _kernel_at_least(wanted: str) -> bool:
    major, minor = wanted.split(".")
    return release_at_least(int(major), int(minor))
