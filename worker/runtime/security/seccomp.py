"""Builds a bundle's seccomp section: Docker's default policy, none, or a user's profile."""

from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from typing import Any

import msgspec

from worker.model.container import SeccompMode
from worker.runtime.security.seccomp_profile import custom_profile

_EPERM, _ENOSYS = 1, 38


class _Policy(msgspec.Struct, frozen=True):
    architectures: dict[str, list[str]]
    allow: dict[str, list[str]]
    allow_on_architecture: dict[str, list[str]]
    allow_with_capability: dict[str, list[str]]
    personality: list[int]
    refused_socket_families: list[int]
    clone_namespace_flags: int


@cache
def _policy() -> _Policy:
    data = files("worker.runtime").joinpath("seccomp_default.json").read_bytes()
    return msgspec.json.decode(data, type=_Policy)


def _allow(names: list[str], *arguments: Mapping[str, object]) -> dict[str, Any]:
    rule: dict[str, Any] = {"names": names, "action": "SCMP_ACT_ALLOW"}
    if arguments:
        rule["args"] = list(arguments)
    return rule


def _but(refused: list[int]) -> list[dict[str, Any]]:
    """Conditions on the first argument of which one holds for every value that is not refused.

    Each has to be a rule of its own: runtimes take several conditions on one argument as alternatives.
    """
    first, last = min(refused), max(refused)
    between = [value for value in range(first, last) if value not in refused]
    conditions = [
        ("SCMP_CMP_LT", first),
        *(("SCMP_CMP_EQ", value) for value in between),
        ("SCMP_CMP_GT", last),
    ]
    return [{"index": 0, "value": value, "op": operator} for operator, value in conditions]


@cache
def default_profile(capabilities: frozenset[str], machine: str) -> msgspec.Raw:
    """Return the default policy for a container's capabilities, as OCI JSON (cached: it is long)."""
    policy = _policy()
    names = {name for group in policy.allow.values() for name in group}
    names.update(policy.allow_on_architecture.get(machine, ()))
    for capability, granted in policy.allow_with_capability.items():
        if capability in capabilities:
            names.update(granted)
    rules = [_allow(sorted(names))]
    rules += [
        _allow(["personality"], {"index": 0, "value": value, "op": "SCMP_CMP_EQ"})
        for value in policy.personality
    ]
    rules += [_allow(["socket"], family) for family in _but(policy.refused_socket_families)]
    if "CAP_SYS_ADMIN" not in capabilities:
        flags = {
            "index": 1 if machine == "s390x" else 0,  # s390 passes the stack first
            "value": policy.clone_namespace_flags,
            "valueTwo": 0,
            "op": "SCMP_CMP_MASKED_EQ",
        }
        rules.append(_allow(["clone"], flags))
        rules.append({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": _ENOSYS})
    return msgspec.Raw(
        msgspec.json.encode(
            {
                "defaultAction": "SCMP_ACT_ERRNO",
                "defaultErrnoRet": _EPERM,
                "architectures": policy.architectures.get(machine, []),
                "syscalls": rules,
            }
        )
    )


def seccomp_section(
    mode: SeccompMode, profile: str, capabilities: frozenset[str], machine: str
) -> msgspec.Raw | None:
    """Return config.json's `linux.seccomp`; None for no filter."""
    if mode is SeccompMode.UNCONFINED:
        return None
    if mode is SeccompMode.CUSTOM:
        native = _policy().architectures.get(machine, [""])[0]
        return custom_profile(profile, capabilities, machine, native)
    return default_profile(capabilities, machine)
