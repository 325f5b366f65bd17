"""These trials test what the worker needs: overlayfs, cgroups with limits, conmon and crun."""

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from shoal.tools.doctor.trials import ON_OVERLAY
from shoal.tools.doctor.trials.leftovers import NAME, place_of
from worker import syscalls
from worker.model.container import ContainerConfig, LogConfig, MountKind, MountPoint, ResourceLimits
from worker.runtime import directory, hybrid, rootfs, spawn
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.directory import Layout
from worker.runtime.launch import Launcher, inspect_host
from worker.runtime.resources import cgroups, controllers

_TIMEOUT_SECONDS = 5.0
_MIB = 1 << 20
_OVERLAYFS = 0x794C7630  # OVERLAYFS_SUPER_MAGIC of <linux/magic.h>


@contextmanager
def _folder(data_root: Path) -> Iterator[Path]:
    """A folder for the time of the trial, on the file system that holds, or will hold, Shoal's data."""
    with tempfile.TemporaryDirectory(prefix=f".{NAME}", dir=place_of(data_root)) as folder:
        yield Path(folder)


def overlayfs(data_root: Path) -> str:
    """Mount a container's root file system on overlayfs, and write a file to it."""
    with _folder(data_root) as folder:
        for name in ("lower", "upper", "work", "root"):
            (folder / name).mkdir()
        try:
            rootfs.mount_overlay([folder / "lower"], folder / "upper", folder / "work", folder / "root")
        except OSError as error:
            if syscalls.filesystem_type(str(folder)) == _OVERLAYFS:
                return ON_OVERLAY
            return f"{error.strerror} (below {folder.parent})"
        try:
            (folder / "root" / "file").write_text("doctor")
        finally:
            syscalls.unmount(str(folder / "root"))
    return ""


def container(data_root: Path) -> str:
    """Run this machine's `true` in a container with limits, and check that it succeeds."""
    if hybrid.needed():  # as shoald does in its own mount namespace
        syscalls.mount(os.devnull, str(hybrid.CONTROLLERS), "", syscalls.MS_BIND)
    detected = cgroups.detect()
    with _folder(data_root) as folder, tempfile.TemporaryDirectory(prefix=NAME, dir="/run") as run:
        layout = Layout(folder, Path(run))
        layout.make()
        oci = ContainerDefaults().program("")
        programs = spawn.Programs(spawn.find_program("conmon"), oci, layout.run / "oci")
        host = inspect_host(detected)
        parent = f"/{Path(run).name}"
        launcher = Launcher(layout, programs, host, detected, parent)
        config = _trivial(folder)
        try:
            directory.create(layout.of(config.id), config)
            launched = launcher.launch(config, oci, lambda: None)
            return _ended_well(launched.pidfd, layout.of(config.id).exit_file)
        finally:
            launcher.remove(config.id)
            detected.remove(parent)
            detected.remove_if_empty(controllers.LEAF)  # where this trial's own processes were moved, if any
            layout.release()


def _trivial(folder: Path) -> ContainerConfig:
    (folder / "layer").mkdir()
    places = [Path("/") / name for name in ("usr", "bin", "sbin", "lib", "lib32", "lib64")]
    return ContainerConfig(
        id="doctor",
        args=("/bin/true",),
        layers=(folder / "layer",),
        mounts=tuple(
            MountPoint(kind=MountKind.BIND, target=str(place), source=place.resolve(), read_only=True)
            for place in places
            if place.is_dir()
        ),
        apparmor_profile="unconfined",  # the profile stays in the kernel once it is loaded
        log=LogConfig(driver="none"),
        resources=ResourceLimits(memory=64 * _MIB, nano_cpus=500_000_000, pids=32, cpuset_cpus=_one_cpu()),
    )


def _one_cpu() -> str:
    return str(min(os.sched_getaffinity(0)))


def _ended_well(pidfd: int, exit_file: Path) -> str:
    os.close(pidfd)
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if exit_file.exists() and (text := exit_file.read_text()):
            return "" if text.strip() == "0" else f"its process ended with status {text.strip()}"
        time.sleep(0.01)
    return f"conmon did not report its exit within {_TIMEOUT_SECONDS:.0f} s"
