"""Applies a CDI device's edits (nodes, variables, mounts, hooks) to the OCI bundle.

The fields are those of `containerEdits` in the Container Device Interface:
https://github.com/cncf-tags/container-device-interface, SPEC.md.
"""

import os
import stat
from collections.abc import Sequence
from typing import Annotated, Any

import msgspec

from cluster.errors import ShoalError

Id = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]
_KINDS = {stat.S_IFBLK: "b", stat.S_IFCHR: "c", stat.S_IFIFO: "p"}
_ADDED = "CDI device injection failed: "


class Part(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True):
    """This base struct uses the field names of a CDI spec, and refuses unknown ones."""


class DeviceNode(Part, frozen=True):
    """An edit adds this device node. Unset fields come from the host's node at `host_path` or `path`."""

    path: str
    host_path: str = ""
    type: str = ""
    major: int = 0
    minor: int = 0
    file_mode: int | None = None
    permissions: str = ""  # r, w, m; "": all
    uid: Id | None = None
    gid: Id | None = None


class EditMount(Part, frozen=True):
    """An edit adds this mount, in the OCI's terms."""

    host_path: str
    container_path: str
    options: tuple[str, ...] = ()
    type: str = ""


class Hook(Part, frozen=True):
    """A hook runs a host program at one point (`hook_name`) of a container's life; `timeout` is in s."""

    hook_name: str
    path: str
    args: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    timeout: int | None = None


class Edits(Part, frozen=True):
    """Edits are all that CDI devices add to a container."""

    env: tuple[str, ...] = ()
    device_nodes: tuple[DeviceNode, ...] = ()
    mounts: tuple[EditMount, ...] = ()
    hooks: tuple[Hook, ...] = ()
    additional_gids: tuple[Id, ...] = ()


def joined(all_edits: Sequence[Edits]) -> Edits:
    """Concatenate several sets of edits into one."""
    return Edits(
        *(
            tuple(part for edits in all_edits for part in getattr(edits, name))
            for name in Edits.__struct_fields__
        )
    )


def with_mounts(usual: list[dict[str, object]], edits: Edits) -> list[dict[str, object]]:
    """Return the default mounts with the edits' mounts, which replace those at the same path."""
    if not edits.mounts:
        return usual
    by_target = {str(mount["destination"]): mount for mount in usual}
    for each in edits.mounts:
        by_target.pop(each.container_path, None)
        mount: dict[str, object] = {
            "destination": each.container_path,
            "source": each.host_path,
            "options": list(each.options),
        }
        by_target[each.container_path] = mount | ({"type": each.type} if each.type else {})
    return sorted(
        by_target.values(), key=lambda mount: os.path.normpath(str(mount["destination"])).count("/")
    )


def add(edits: Edits, spec: dict[str, Any]) -> None:
    """Add all but the mounts to a bundle's config.json. ShoalError where the host has no such device."""
    process, linux = spec["process"], spec["linux"]
    variables = {text.partition("=")[0]: text for text in (*process["env"], *edits.env)}
    process["env"] = list(variables.values())
    user = process["user"]
    groups = (*user["additionalGids"], *filter(None, edits.additional_gids))
    user["additionalGids"] = list(dict.fromkeys(groups))
    for device in edits.device_nodes:
        node = _node(device, user)
        others = [each for each in linux.get("devices", ()) if each["path"] != device.path]
        linux["devices"] = [*others, node]
        if node["type"] in ("b", "c"):
            numbers = {name: node[name] for name in ("type", "major", "minor")}
            rule = {"allow": True, **numbers, "access": device.permissions or "rwm"}
            linux["resources"]["devices"].append(rule)
    for hook in edits.hooks:
        told = {"path": hook.path, "args": list(hook.args), "env": list(hook.env), "timeout": hook.timeout}
        kept = {name: value for name, value in told.items() if value}
        spec.setdefault("hooks", {}).setdefault(hook.hook_name, []).append(kept)


def _node(device: DeviceNode, user: dict[str, int]) -> dict[str, Any]:
    """The bundle's form of a device; without an owner of its own, the container's user has it."""
    source = device.host_path or device.path
    kind, major, minor, mode = device.type, device.major, device.minor, device.file_mode
    whole = bool(kind and (major or kind == "p"))
    try:
        info = os.lstat(source)
    except (OSError, ValueError) as error:
        if not whole:
            reason = (getattr(error, "strerror", None) or str(error)).lower()
            raise ShoalError(f"{_ADDED}can't use the host's device \"{source}\": {reason}") from error
    else:
        actual = _KINDS.get(stat.S_IFMT(info.st_mode), "")
        mode = stat.S_IMODE(info.st_mode) if mode is None else mode
        if not whole:
            if not actual or kind not in ("", actual):
                wanted = f'a device of type "{kind}"' if actual else "a device"
                raise ShoalError(f'{_ADDED}"{source}" on the host is not {wanted}')
            kind = actual
            if not major:
                major, minor = os.major(info.st_rdev), os.minor(info.st_rdev)
    node = {
        "path": device.path,
        "type": kind,
        "uid": user["uid"] if device.uid is None else device.uid,
        "gid": user["gid"] if device.gid is None else device.gid,
    }
    if kind != "p":
        node |= {"major": major, "minor": minor}
    return node if mode is None else node | {"fileMode": mode}
