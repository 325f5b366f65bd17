"""Builds the process spec that the OCI runtime's exec takes."""

from collections.abc import Sequence

import msgspec

from cluster.system import oom_scores
from worker.model.container import ContainerConfig
from worker.runtime import rootfs
from worker.runtime.directory import ContainerPaths
from worker.runtime.sealed import runnable
from worker.runtime.security import apparmor, capabilities
from worker.runtime.users import User, resolve_user


def exec_user(paths: ContainerPaths, user: str) -> User:
    """Resolve an exec's user by the container's own files. Raises InvalidArgument for an unknown name."""
    with rootfs.opened(paths.rootfs) as root:
        return resolve_user(user, (), root.read_text("/etc/passwd"), root.read_text("/etc/group"))


def exec_credentials(paths: ContainerPaths, config: ContainerConfig, user: str) -> rootfs.Credentials:
    """Return the ids and capabilities of an exec as this user, or as the container's own."""
    process = msgspec.json.decode(exec_process(paths, (), user=user, config=config))
    who = process["user"]
    held = process["capabilities"].get("effective") if who["uid"] == 0 else None
    return rootfs.Credentials(
        who["uid"], who["gid"], tuple(who.get("additionalGids") or ()), tuple(held or ())
    )


def changes_groups(paths: ContainerPaths, process: bytes) -> bool:
    """Return whether an exec's process spec has other supplementary groups than its container."""
    own = msgspec.json.decode((paths.bundle / "config.json").read_bytes())["process"]
    groups = [set(each["user"].get("additionalGids") or ()) for each in (own, msgspec.json.decode(process))]
    return groups[0] != groups[1]


def exec_process(
    paths: ContainerPaths,
    argv: Sequence[str],
    *,
    env: Sequence[str] = (),
    user: str = "",
    cwd: str = "",
    tty: bool = False,
    privileged: bool = False,
    config: ContainerConfig,
) -> bytes:
    """Return an exec's process spec: the container's, with other arguments and no CDI variables."""
    process = msgspec.json.decode((paths.bundle / "config.json").read_bytes())["process"]
    process["terminal"] = tty
    process["args"] = list(argv)
    if not config.oom_score_adj:  # the daemon that wrote the bundle may have had another score
        process["oomScoreAdj"] = oom_scores.workload_score(oom_scores.score_of())
    fixed = {item.partition("=")[0]: item for item in config.env if "=" in item}
    given = {item.partition("=")[0] for item in config.edits.env}
    merged = {name: item for item in process["env"] if (name := item.partition("=")[0]) not in given}
    merged |= {name: fixed[name] for name in given & fixed.keys()}
    if tty:
        merged.setdefault("TERM", "TERM=xterm")
    if cwd:
        process["cwd"] = cwd
    if user:
        who = exec_user(paths, user)
        process["user"] = {"uid": who.uid, "gid": who.gid, "additionalGids": list(who.groups)}
        sets = process["capabilities"]
        sets["effective"] = sets["permitted"] = sets["bounding"] if who.uid == 0 else []
        if "HOME" not in fixed:
            merged["HOME"] = f"HOME={who.home}"
    merged |= {item.partition("=")[0]: item for item in env if "=" in item}
    process["env"] = list(merged.values())
    if privileged:
        every = sorted(capabilities.own())
        process["capabilities"] = {"bounding": every, "effective": every, "permitted": every}
        if "apparmorProfile" in process:
            process["apparmorProfile"] = apparmor.UNCONFINED
    return msgspec.json.encode(process)


def ranked(command: Sequence[str], process: bytes) -> list[str]:
    """Return an OCI runtime's exec command so that it has the OOM score of the process spec. A runtime
    may ignore that field in an exec, whose process would inherit shoald's protection."""
    score = msgspec.json.decode(process).get("oomScoreAdj", 0)
    return oom_scores.with_score(score, [runnable(command[0]), *command[1:]])
