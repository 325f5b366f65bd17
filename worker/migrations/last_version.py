"""Tells whether this version may take a node over from the version that ran there last.

Since 0.6.0, the file `format` in the data root has the format of its files. A later version raises the number
only when its predecessor can no longer open them. Up to 0.5.0 there is no such file, so other traces tell
0.5.0 from the versions before it.
"""

from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from cluster.system.state_files import read_or_report
from worker.migrations.changes import Change, Write
from worker.runtime.directory import in_memory

FORMAT = 7
_FORMAT_FILE = "format"

T = TypeVar("T")


class _Membership(msgspec.Struct):
    """0.5.0 adds `interfaces` at its start, unless the node's address is that of a router in front of it."""

    advertise_local: bool = True
    interfaces: list[object] | None = None


class _SandboxSpec(msgspec.Struct):
    """0.5.0 writes `own_routes` for each sandbox that it makes."""

    own_routes: bool | None = None


class _Sandbox(msgspec.Struct):
    spec: _SandboxSpec
    dns_port: int = 0


def refusal(data_root: Path, exec_root: Path) -> str:
    """Return why this version can't start on a node, and what to do; "" if it can.

    It only reads, and the answer is the same whether or not the other version's shoald still runs.
    """
    recorded = _recorded(data_root)
    if recorded > FORMAT:
        return (
            f"a newer version of Shoal has written {data_root} in format {recorded}, and this version reads "
            f"formats up to {FORMAT}: install the newer version again"
        )
    if not recorded and _ran_since_boot(exec_root) and _is_before_0_5(data_root, exec_root):
        return (
            "a version of Shoal older than 0.5.0 has run on this node since it booted, and this version "
            "takes over a running node only from 0.5.0. Either upgrade the cluster to 0.5.0 first, and "
            "finalize that. Or stop all machines of the cluster, and start them on this version "
            "(docs/how-to/upgrade.md#older-clusters)"
        )
    return ""


def note_format(data_root: Path) -> list[Change]:
    """Record that the data root has today's format."""
    if _recorded(data_root) == FORMAT:
        return []
    return [Write(data_root / _FORMAT_FILE, f"{FORMAT}\n".encode())]


def _recorded(data_root: Path) -> int:
    return read_or_report(data_root / _FORMAT_FILE, int, "it is written again") or 0


def _ran_since_boot(exec_root: Path) -> bool:
    """Every version keeps its containers' secrets in memory, even if the rest of the exec root is on disk."""
    secrets = exec_root / "containers" / "files"
    return secrets.is_dir() and in_memory(secrets)


def _is_before_0_5(data_root: Path, exec_root: Path) -> bool:
    """A node outside a cluster whose containers use no name server of Shoal's passes for one of 0.5.0, which
    would have changed nothing there."""
    sandboxes = exec_root / "network" / "sandboxes"
    # 0.5.0 keeps this file while its resolver serves a sandbox, and older versions delete it. Opening it
    # would kill that resolver.
    if (sandboxes / ".resolver.json").exists():
        return False
    records = (_read(path, _Sandbox) for path in sandboxes.glob("[!.]*.json"))
    if any(each and each.dns_port and each.spec.own_routes is None for each in records):
        return True
    membership = _read(data_root / "swarm" / "state.json", _Membership)
    return membership is not None and membership.advertise_local and membership.interfaces is None


def _read(path: Path, kind: type[T]) -> T | None:
    return read_or_report(
        path, partial(msgspec.json.decode, type=kind), "it tells nothing of the last version"
    )
