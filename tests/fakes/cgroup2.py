"""A cgroup2 hierarchy in a folder: the kernel's file names, and its rules for what may be written.

The rules are those of Linux' Documentation/admin-guide/cgroup-v2.rst, sections 2-2-2 and 2-4.
"""

import errno
from collections.abc import Iterable
from pathlib import Path

from worker.runtime.resources.controllers import Hierarchy

_THREADED = {"cpu", "cpuset", "perf_event", "pids"}
_FILE = {
    "memory": "memory.max",
    "pids": "pids.max",
    "cpu": "cpu.max",
    "io": "io.max",
    "cpuset": "cpuset.cpus",
}


class FakeHierarchy(Hierarchy):
    """`machine`: the root is the machine's own, which has no cgroup.type and may hold processes."""

    def __init__(
        self, folder: Path, controllers: str, processes: Iterable[int] = (), *, machine: bool = False
    ) -> None:
        super().__init__(folder)
        self.read_only = False
        self._fill(folder, controllers)
        if machine:
            (folder / "cgroup.type").unlink()
        (folder / "cgroup.procs").write_text("".join(f"{pid}\n" for pid in processes))

    def make(self, group: str) -> None:
        if self.read_only:
            raise OSError(errno.EROFS, "Read-only file system")
        path = self.mount / group
        if not path.exists():
            path.mkdir()
            self._fill(path, (path.parent / "cgroup.subtree_control").read_text())
            self._judge_types(path.parent)

    def remove(self, group: str) -> None:
        path = self.mount / group
        if self._words(path, "cgroup.procs") or any(each.is_dir() for each in path.iterdir()):
            raise OSError(errno.EBUSY, "Device or resource busy")
        for file in path.iterdir():
            file.unlink()
        path.rmdir()

    def write(self, group: str, file: str, text: str) -> OSError | None:
        path = self.mount / group
        if self.read_only:
            return OSError(errno.EROFS, "Read-only file system")
        number = self._enter(path, text) if file == "cgroup.procs" else self._control(path, text)
        return OSError(number, "refused") if number else None

    def _fill(self, path: Path, controllers: str) -> None:
        files = {"type": "domain\n", "procs": "", "controllers": controllers, "subtree_control": ""}
        for name, text in files.items():
            (path / f"cgroup.{name}").write_text(text)
        for controller in controllers.split():
            (path / _FILE.get(controller, f"{controller}.max")).write_text("max\n")

    def _words(self, path: Path, file: str) -> list[str]:
        return (path / file).read_text().split()

    def _is_root(self, path: Path) -> bool:
        return not (path / "cgroup.type").exists()

    def _control(self, path: Path, text: str) -> int:
        enabled = set(self._words(path, "cgroup.subtree_control"))
        name = text[1:]
        children = [each for each in path.iterdir() if each.is_dir()]
        if text[0] == "-":
            if any(name in self._words(child, "cgroup.subtree_control") for child in children):
                return errno.EBUSY
            enabled.discard(name)
        else:
            if name not in self._words(path, "cgroup.controllers"):
                return errno.ENOENT
            if not self._is_root(path) and self._words(path, "cgroup.procs") and name not in _THREADED:
                return errno.EBUSY
            enabled.add(name)
        (path / "cgroup.subtree_control").write_text(" ".join(sorted(enabled)))
        for child in children:
            (child / "cgroup.controllers").write_text(" ".join(sorted(enabled)))
        self._judge_types(path)
        return 0

    def _judge_types(self, path: Path) -> None:
        if self._is_root(path):
            return
        threaded = bool(self._words(path, "cgroup.procs") and self._words(path, "cgroup.subtree_control"))
        (path / "cgroup.type").write_text("domain threaded\n" if threaded else "domain\n")
        for child in path.iterdir():
            if child.is_dir():
                (child / "cgroup.type").write_text("domain invalid\n" if threaded else "domain\n")

    def _enter(self, path: Path, text: str) -> int:
        if not self._is_root(path):
            if "invalid" in self._words(path, "cgroup.type"):
                return errno.EOPNOTSUPP
            if set(self._words(path, "cgroup.subtree_control")) - _THREADED:
                return errno.EBUSY
        for procs in self.mount.rglob("cgroup.procs"):
            pids = procs.read_text().split()
            if text in pids:
                pids.remove(text)
                procs.write_text("".join(f"{pid}\n" for pid in pids))
                self._judge_types(procs.parent)
        with (path / "cgroup.procs").open("a") as file:
            file.write(f"{text}\n")
        self._judge_types(path)
        return 0
