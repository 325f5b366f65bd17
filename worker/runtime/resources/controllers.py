"""Delegates cgroup v2 controllers, so that containers' groups can have limits.

A group's limits exist only where every group above hands the controller on, and a group that has processes of
its own can hand on none that matter ("Top-down Constraint" and "No Internal Process Constraint" in Linux'
Documentation/admin-guide/cgroup-v2.rst). The machine's own root group is exempt. The root that a container or
a CI job sees is not: there its processes move to a leaf first, as images of other engines do it.

What a group hands on can't be taken away further up. So the controllers stay when systemd, which rules the
top of the tree, drops those that none of its units needs.
"""

import contextlib
import errno
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from cluster.files import text_or_empty

log = logging.getLogger("shoal.runtime")

ROOT = Path("/sys/fs/cgroup")
LIMITS = ("cpu", "cpuset", "io", "memory", "pids")
"""These controllers enforce the limits that containers can have."""
LEAF = "init"
"""The processes of a container's root group move to this leaf; other engines' images name it so too."""

_TRIAL = "shoal-trial"
_ATTEMPTS = 20


class Hierarchy:
    """This is a mounted cgroup2 hierarchy. Groups are named by their path from its root, which is ""."""

    def __init__(self, mount: Path = ROOT) -> None:
        self.mount = mount

    def read(self, group: str, file: str) -> str:
        """Return the content of a group's file; "" if the group does not have it."""
        return text_or_empty(self.mount / group / file)

    def write(self, group: str, file: str, text: str) -> OSError | None:
        """Write to one of a group's files; returns the kernel's refusal."""
        try:
            (self.mount / group / file).write_text(text)
        except OSError as error:
            log.debug("writing %s to %s of the control group /%s: %s", text, file, group, error)
            return error
        return None

    def make(self, group: str) -> None:
        """Make a group, if it is not there."""
        (self.mount / group).mkdir(exist_ok=True)

    def remove(self, group: str) -> None:
        """Remove a group without children and processes."""
        (self.mount / group).rmdir()


@dataclass(frozen=True)
class Controllers:
    """Controllers lists the cgroup controllers that a group's children can use."""

    enabled: frozenset[str]
    refused: Mapping[str, str] = field(default_factory=dict)
    """These of LIMITS are unavailable, each with the reason and a remedy."""
    weights: bool = True
    """This is true if block I/O weights work; few kernels' schedulers support them."""


def delegate(tree: Hierarchy, path: str, init: str | None = None) -> Controllers:
    """Make the group `path`, and let the groups in it have every controller that there is.

    `init` is the group of process 1, if it is known.

    Raises:
        OSError: the group can't be made.
    """
    _free_root(tree, _group_of_init() if init is None else init, LEAF)
    problems = hand_on(tree, "")
    group = ""
    for name in PurePosixPath(path.strip("/")).parts:
        group = f"{group}/{name}".lstrip("/")
        tree.make(group)
        problems = hand_on(tree, group) | problems
    return _judged(tree, group, problems)


def attempt(tree: Hierarchy, init: str | None = None) -> Controllers:
    """Find out by trying which limits containers could have, and leave all as it was."""
    before = _names(tree, "", "cgroup.subtree_control")
    moved = _free_root(tree, _group_of_init() if init is None else init, _TRIAL)
    try:
        return _judged(tree, "", hand_on(tree, "", frozenset(LIMITS)))
    finally:
        for controller in _names(tree, "", "cgroup.subtree_control") - before:
            tree.write("", "cgroup.subtree_control", f"-{controller}")
        if moved:
            _move(tree, _TRIAL, "")
            with contextlib.suppress(OSError):  # who could not go back stays, which does no harm
                tree.remove(_TRIAL)


def _judged(tree: Hierarchy, group: str, problems: Mapping[str, str]) -> Controllers:
    enabled = _names(tree, group, "cgroup.subtree_control")
    offered = _names(tree, "", "cgroup.controllers")
    refused = {}
    for name in LIMITS:
        if name not in offered:
            refused[name] = _not_offered(tree)
        elif name not in enabled:
            refused[name] = problems.get(name, f"the control group /{group} does not delegate it")
    return Controllers(enabled, refused)


def hand_on(tree: Hierarchy, group: str, wanted: frozenset[str] | None = None) -> dict[str, str]:
    """Let a group's children have its controllers; returns those that the kernel refuses, with the reason.

    Nothing is tried in a group with processes of its own. Some controllers could be handed on even then, but
    that would make every child "domain invalid", which no process can enter ("Threads" in cgroup-v2.rst).
    """
    missing = _names(tree, group, "cgroup.controllers") - _names(tree, group, "cgroup.subtree_control")
    if wanted is not None:
        missing &= wanted
    if missing and not _is_machine_root(tree, group) and _populated(tree, group):
        return dict.fromkeys(missing, _held(group))
    problems = {}
    for controller in sorted(missing):
        if error := tree.write(group, "cgroup.subtree_control", f"+{controller}"):
            problems[controller] = _explained(error, controller, group)
    return problems


def _free_root(tree: Hierarchy, init: str, leaf: str) -> bool:
    """Move the processes of a container's root group to a leaf; False if nothing was to be done.

    An init that looks after the tree sits in a group of its own (systemd in `init.scope`); then the root is
    not ours to order. `..` is a process 1 outside of what this process sees.
    """
    if _is_machine_root(tree, "") or not _populated(tree, ""):
        return False
    if init != "/" and not init.startswith("/.."):
        return False
    try:
        tree.make(leaf)
    except OSError as error:
        log.debug("no leaf for the processes of the root group: %s", error)
        return False
    if "invalid" in tree.read(leaf, "cgroup.type"):
        # Somebody handed controllers on while processes were here.
        for controller in _names(tree, "", "cgroup.subtree_control"):
            tree.write("", "cgroup.subtree_control", f"-{controller}")
    _move(tree, "", leaf)
    return True


def _move(tree: Hierarchy, source: str, target: str) -> None:
    for _ in range(_ATTEMPTS):  # they fork meanwhile
        # 0 stands for processes of another PID namespace, which can't be named.
        pids = [pid for pid in tree.read(source, "cgroup.procs").split() if pid != "0"]
        if not pids:
            return
        for pid in pids:
            tree.write(target, "cgroup.procs", pid)


def _is_machine_root(tree: Hierarchy, group: str) -> bool:
    return not tree.read(group, "cgroup.type")  # "exists on non-root cgroups"


def _populated(tree: Hierarchy, group: str) -> bool:
    return bool(tree.read(group, "cgroup.procs").strip())


def _names(tree: Hierarchy, group: str, file: str) -> frozenset[str]:
    return frozenset(tree.read(group, file).split())


def _group_of_init() -> str:
    lines = text_or_empty("/proc/1/cgroup").splitlines()
    return next((line[3:] for line in lines if line.startswith("0::")), "/")


def _not_offered(tree: Hierarchy) -> str:
    if _is_machine_root(tree, ""):
        return (
            "the kernel does not offer it: look for cgroup_disable= in /proc/cmdline, or add cgroup_enable="
        )
    return "this container was not given it: start it with --privileged, or delegate the controller to it"


def _held(group: str) -> str:
    return f"the control group /{group} has processes of its own, so that groups in it can't be limited"


def _explained(error: OSError, controller: str, group: str) -> str:
    match error.errno:
        case errno.EROFS | errno.EACCES | errno.EPERM:
            return "control groups can't be written to: start this container with --privileged"
        case errno.EBUSY | errno.EOPNOTSUPP:
            return _held(group)
        case errno.EINVAL if controller == "cpu":  # "5-1. CPU" in cgroup-v2.rst
            return "processes with real-time priority run outside of the root group"
    return f"{error.strerror} (control group /{group})"
