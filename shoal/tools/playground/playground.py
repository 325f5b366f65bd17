"""The command line, the demo and the tests control a playground through this module's class."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from cluster.errors import Conflict, InvalidArgument, NotFound, Unavailable
from shoal.client.engine.requests import Engine
from shoal.tools.playground import cgroups, formation, nat, processes, underlay
from shoal.tools.playground.boxes import Boxes, base_environment
from shoal.tools.playground.condition import MIN_FREE_BYTES, Condition, check_quorum, judge, to_type
from shoal.tools.playground.joiner import joined
from shoal.tools.playground.layout import CLIENT, UNDERLAY, Host, Layout, Settings
from shoal.tools.playground.lock import locked


@dataclass(frozen=True)
class HostState:
    """A host state describes one host as `ls` shows it."""

    host: Host
    state: str
    """The state is `running`, `no daemon` (the host runs, its daemon doesn't answer) or `off`."""
    pid: int
    """This is the pid of the host's process 1 as the machine sees it; 0 when off."""
    cut_from: tuple[str, ...]
    router: nat.Router | None = None

    @property
    def address(self) -> str:
        """Return the address that others see: behind NAT, the router's."""
        return self.router.address if self.router else self.host.address


class Playground:
    """A Playground controls the playground in one folder.

    Every method may be called from any process: what exists is read from the kernel and the folder each time.
    """

    def __init__(self, directory: Path, report: Callable[[str], None] = lambda sentence: None) -> None:
        """Args: directory: as `--dir`. say: told each step of the longer operations.

        Raises:
            InvalidArgument: the folder can't hold a playground.
        """
        self.layout = Layout(directory)
        self._report = report
        self._boxes = Boxes(self.layout, report)
        self._last_pids: dict[str, int] = {}

    # -- what there is -----------------------------------------------------------------------------

    def settings(self) -> Settings:
        """Return the settings that the playground was created with.

        Raises:
            NotFound: there is no playground here.
        """
        try:
            return msgspec.json.decode(self.layout.settings.read_bytes(), type=Settings)
        except FileNotFoundError:
            raise NotFound(
                f"no playground in {self.layout.directory}: start one with "
                f"`{to_type(self.layout.directory, 'up')}`, or name its folder with --dir"
            ) from None
        except msgspec.DecodeError as error:
            raise Unavailable(
                f"{self.layout.settings} is damaged ({error}): remove the playground with "
                f"`{to_type(self.layout.directory, 'down')}`"
            ) from error

    def hosts(self) -> list[Host]:
        """Return all hosts, running or not."""
        return self.layout.hosts(self.settings().hosts)

    def host(self, name: str) -> Host:
        """Return the host of that name.

        Raises:
            NotFound: the playground has no such host.
        """
        for host in self.hosts():
            if host.name == name:
                return host
        names = ", ".join(host.name for host in self.hosts())
        raise NotFound(f"no host {name!r} in this playground; it has {names}")

    def engine(self, name: str) -> Engine:
        """Return a client of that host's Engine API."""
        return Engine(self.host(name).docker_host)

    def states(self) -> list[HostState]:
        """Return every host's state."""
        running = processes.inits(self.layout.directory)
        cuts = underlay.load_cuts(self.layout.cuts)
        routers = nat.load(self.layout.routers)
        hosts = []
        for host in self.hosts():
            pid = running.get(host.name, 0)
            answers = bool(pid) and Engine(host.docker_host).ping(timeout=2.0)
            state = "running" if answers else "no daemon" if pid else "off"
            cut_from = sorted(
                {c.receiver for c in cuts if c.sender == host.name}
                | {c.sender for c in cuts if c.receiver == host.name}
            )
            hosts.append(HostState(host, state, pid, tuple(cut_from), routers.get(host.name)))
        return hosts

    def condition(self) -> Condition:
        """Return whether the playground is whole, half-made (also while a command runs), off or absent."""
        return judge(self.layout, processes.inits(self.layout.directory))

    # -- whole playgrounds -------------------------------------------------------------------------

    def up(self, settings: Settings) -> None:
        """Start the hosts and, unless `managers` is 0, make them a cluster.

        A folder kept by `down(keep=True)`, or left by a machine that lost power, is taken up again with its
        state. What an interrupted or failed first `up` has left is removed first.

        Raises:
            Conflict: it is already up.
            ShoalError: something could not be made. What was made stays, for a look.
        """
        if os.geteuid() != 0:
            raise InvalidArgument("a playground makes namespaces and needs root: run it with sudo")
        with locked(self.layout.directory, make=True):
            self._prepare(settings)
            self._start_all(settings)
            self.layout.disposable.unlink(missing_ok=True)
            self.layout.unfinished.unlink(missing_ok=True)

    def _prepare(self, settings: Settings) -> None:
        """Clear the way for `up`, and record what was asked for."""
        layout, condition = self.layout, self.condition()
        if condition is Condition.WHOLE:
            count = len(processes.inits(layout.directory).keys() - {UNDERLAY, CLIENT})
            raise Conflict(
                f"the playground in {layout.directory} is already up ({count} hosts run); look at it with "
                f"`{to_type(layout.directory, 'ls')}`, take it down with "
                f"`{to_type(layout.directory, 'down')}`, or choose another --dir"
            )
        if condition is Condition.NONE and (foreign := next(layout.owned(), None)):
            raise InvalidArgument(
                f"{foreign} exists and is no playground's: choose an empty folder with --dir"
            )
        if condition is Condition.HALF_MADE:
            self._report("removing what an interrupted command has left")
        self._remove_from_kernel()
        if layout.disposable.exists():
            self._remove_files()
        free = shutil.disk_usage(layout.directory).free
        if free < MIN_FREE_BYTES:
            raise Unavailable(
                f"only {free >> 20} MiB are free on the disk of {layout.directory}, and a playground needs "
                f"{MIN_FREE_BYTES >> 20}: free some, or choose a folder on another disk with --dir"
            )
        if layout.settings.exists():
            check_quorum(layout.directory, self.settings(), settings)
        else:
            layout.disposable.touch()
        layout.unfinished.touch()
        self._write(layout.settings, msgspec.json.encode(settings))

    def _start_all(self, settings: Settings) -> None:
        hosts = self.layout.hosts(settings.hosts)
        count = "1 host" if settings.hosts == 1 else f"{settings.hosts} hosts"
        self._report(f"starting {count} in {self.layout.directory}")
        cgroups.create(self.layout.cgroup)
        pids = self._boxes.make([UNDERLAY, CLIENT, *(host.name for host in hosts)], settings)
        underlay.prepare_router(pids[UNDERLAY])
        underlay.ip_batch(pids[UNDERLAY], underlay.bridge_commands())
        if asked := nat.first_routers(settings, hosts):
            self._write(self.layout.routers, msgspec.json.encode(asked | nat.load(self.layout.routers)))
        self._boxes.plug([None, *hosts], pids)
        underlay.apply_cuts(pids[UNDERLAY], underlay.load_cuts(self.layout.cuts))
        self._boxes.start_daemons(hosts, pids)
        if settings.managers:
            formation.form(hosts, settings.managers, self._report, settings.homes)

    def down(self, *, keep: bool = False) -> int:
        """Remove everything that the playground has put into the kernel, and its files.

        Works on any remains, also of an `up` that was interrupted, and also when the folder is gone.

        Args:
            keep: leave the hosts' state, so that `up` can take it up again.

        Returns:
            How many hosts (the client and the underlay included) were running.
        """
        if not self.layout.directory.is_dir():
            return self._remove_from_kernel()
        layout = self.layout
        with locked(self.layout.directory):
            ours = any(path.exists() for path in (layout.settings, layout.unfinished, layout.disposable))
            if ours:
                _mark(layout.unfinished)
            ended = self._remove_from_kernel()
            if keep:
                if not layout.disposable.exists():
                    layout.unfinished.unlink(missing_ok=True)
                return ended
            if ours:  # else the folder is not, or no longer, a playground's
                _mark(layout.disposable)
                self._remove_files()
            if not any(layout.directory.iterdir()):
                layout.directory.rmdir()
        return ended

    def _remove_from_kernel(self) -> int:
        ended = processes.kill(self.layout.directory, self.layout.cgroup)
        cgroups.remove(self.layout.cgroup)
        return ended

    def _remove_files(self) -> None:
        """All but the folder; what says that there is a playground goes last, so that this can go on."""
        for path in self.layout.owned():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        fresh = _fresh(self.layout.settings)
        for path in (fresh, self.layout.settings, self.layout.unfinished, self.layout.disposable):
            path.unlink(missing_ok=True)

    # -- one host ----------------------------------------------------------------------------------

    def kill(self, *names: str) -> None:
        """Cut the hosts' power: their links go down, then all their processes are killed at once.

        Raises:
            Conflict: one is off already.
        """
        for name in names:
            self.host(name)
        with locked(self.layout.directory):
            pids = {name: self._running(name)[name] for name in (UNDERLAY, *names)}
            underlay.ip_batch(pids[UNDERLAY], [f"link set {name} down" for name in names])
            for name in names:
                with contextlib.suppress(ProcessLookupError):  # the next step waits until all are gone
                    os.kill(pids[name], signal.SIGKILL)
            for name in names:
                processes.kill(self.layout.directory, f"{self.layout.cgroup}/{name}", name)
                underlay.ip_batch(pids[UNDERLAY], [underlay.unplug_command(name)], force=True)
                cgroups.remove(f"{self.layout.cgroup}/{name}")

    def powered_off(self) -> tuple[str, ...]:
        """Return the names of the hosts that have no power."""
        running = processes.inits(self.layout.directory)
        return tuple(host.name for host in self.hosts() if host.name not in running)

    def start(self, *names: str) -> None:
        """Power hosts on again, all at once: they keep their disks, and nothing of their memory.

        Raises:
            Conflict: one is running.
            Unavailable: the playground itself is down.
        """
        hosts = [self.host(name) for name in names]
        with locked(self.layout.directory):
            pids = processes.inits(self.layout.directory)
            for name in names:
                if name in pids:
                    off = to_type(self.layout.directory, "kill", name)
                    raise Conflict(f"{name} is running; `{off}` takes its power away")
            if UNDERLAY not in pids:
                raise self._down()
            for name in names:
                cgroups.remove(f"{self.layout.cgroup}/{name}")
            pids |= self._boxes.make(names, self.settings())
            for name in names:
                underlay.ip_batch(pids[UNDERLAY], [underlay.unplug_command(name)], force=True)
            self._boxes.plug(hosts, pids)
            self._boxes.start_daemons(hosts, pids)

    def restart_daemon(self, name: str) -> None:
        """Stop a host's daemon in an orderly way, if it runs, and start it again; its containers go on.

        Raises:
            Conflict: the host is off.
        """
        host = self.host(name)
        with locked(self.layout.directory):
            self._boxes.start_daemons([host], self._running(name))

    def stop_daemon(self, name: str) -> None:
        """Stop a host's daemon in an orderly way; its containers go on.

        Raises:
            Conflict: the host is off.
        """
        host = self.host(name)
        with locked(self.layout.directory):
            self._boxes.stop_daemon(host, self._running(name)[name])

    def command(self, box: str, command: Sequence[str]) -> list[str]:
        """Return the command line that runs `command` in a host or in the client.

        Raises:
            Conflict: it is off.
        """
        if box != CLIENT:
            self.host(box)
        # A search of the machine's processes costs more than most commands, so try the last result first.
        pids = processes.inits(self.layout.directory, among=self._last_pids.values())
        if box not in pids or UNDERLAY not in pids:
            pids = self._last_pids = self._running(box)
        pid = pids[box]
        spaces = ["--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]
        # Die with nsenter, which does not pass signals on to the process that it forked into the PID
        # namespace.
        return ["nsenter", f"--target={pid}", *spaces, "--", "setpriv", "--pdeathsig", "TERM", "--", *command]

    def environment(self, box: str) -> dict[str, str]:
        """Return the environment for a command in a host or in the client."""
        return base_environment() | ({"DOCKER_HOST": self.host(box).docker_host} if box != CLIENT else {})

    def join_cgroup(self, box: str) -> None:
        """Move the calling process into a host's cgroup: what it starts there counts as the host's."""
        cgroups.join(f"{self.layout.cgroup}/{box}", leaf=True)

    def popen(self, box: str, command: Sequence[str], **options: object) -> "subprocess.Popen[str]":
        """Start a command in a host or in the client; options as subprocess.Popen's, in text mode."""
        argv = joined(f"{self.layout.cgroup}/{box}", self.command(box, command))
        arguments: Any = {"env": self.environment(box)} | options
        return subprocess.Popen(argv, text=True, **arguments)

    def run(
        self, box: str, command: Sequence[str], timeout: float = 60.0
    ) -> "subprocess.CompletedProcess[str]":
        """Run a command in a host or in the client to its end; its exit status raises nothing."""
        with self.popen(
            box, command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process:
            try:
                out, err = process.communicate(timeout=timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                raise
        return subprocess.CompletedProcess(list(command), process.returncode, out, err)

    # -- NAT ---------------------------------------------------------------------------------------

    def put_behind_nat(self, name: str, address: str = "", *, home: bool | None = None) -> nat.Router:
        """Put a running host behind a router of its own, or change the one that it has.

        Args:
            address: the public address; empty: as it is.
            home: whether the router forwards no port, rather than all; None: as it is, at first all.

        Raises:
            InvalidArgument: the address can't be had.
            Conflict: the host is off.
        """
        host = self.host(name)
        with locked(self.layout.directory):
            pids, routers = self._running(name), nat.load(self.layout.routers)
            before = routers.get(name, nat.Router(host.address))
            router = nat.Router(address or before.address, before.home if home is None else home)
            nat.check_address(router.address, host, routers)
            if name in routers:
                nat.configure(pids[UNDERLAY], host, router)
            else:
                underlay.ip_batch(pids[UNDERLAY], [underlay.unplug_command(name)])
                nat.plug(pids[UNDERLAY], pids[name], host, router)
            self._write(self.layout.routers, msgspec.json.encode(routers | {name: router}))
        return router

    # -- partitions --------------------------------------------------------------------------------

    def partition(self, name: str, others: Sequence[str] = (), *, one_way: bool = False) -> tuple[str, ...]:
        """Drop every packet between a host and others, silently.

        Args:
            others: hosts, or `client`; all of them when empty.
            one_way: lose only what `name` sends.

        Returns:
            The names that it is now cut from.
        """
        self.host(name)
        everyone = [host.name for host in self.hosts()] + [CLIENT]
        for other in others:
            if other not in everyone or other == name:
                raise NotFound(f"can't cut {name} from {other!r}: choose from {', '.join(everyone)}")
        cut_from = [other for other in (others or everyone) if other != name]
        with locked(self.layout.directory):
            cuts = underlay.load_cuts(self.layout.cuts) | underlay.make_cuts(name, cut_from, one_way=one_way)
            self._apply(cuts)
        return tuple(cut_from)

    def heal(self) -> None:
        """Connect all hosts again."""
        self.settings()
        with locked(self.layout.directory):
            self._apply(set())

    def _apply(self, cuts: set[underlay.Cut]) -> None:
        pids = processes.inits(self.layout.directory)
        if UNDERLAY not in pids:
            raise self._down()
        underlay.apply_cuts(pids[UNDERLAY], cuts)
        underlay.save_cuts(self.layout.cuts, cuts)

    # -- how ---------------------------------------------------------------------------------------

    def _running(self, name: str) -> dict[str, int]:
        pids = processes.inits(self.layout.directory)
        if UNDERLAY not in pids:
            raise self._down()
        if name not in pids:
            raise Conflict(f"{name} is off; start it with `{to_type(self.layout.directory, 'start', name)}`")
        return pids

    def _down(self) -> Unavailable:
        return Unavailable(f"the playground is down: start it with `{to_type(self.layout.directory, 'up')}`")

    def _write(self, path: Path, content: bytes) -> None:
        fresh = _fresh(path)
        fresh.write_bytes(content)
        fresh.replace(path)


def _fresh(path: Path) -> Path:
    """Where a file's next content is written, until it is whole."""
    return path.with_suffix(".new")


def _mark(path: Path) -> None:
    with contextlib.suppress(OSError):  # on a full disk `down` goes on without: it makes room
        path.touch()
