"""Runs HAProxy, which routes HTTP requests to services (`netplane.relays.http_config`).

To reload, a second process takes the same ports. The first then retires: it accepts no connection, and closes
each of its own after the next answer. It still follows every change of routes and tasks, so that it sends no
request to a withdrawn task. Once no client can have an idle connection to it, it is told to stop: it takes
no request, and exits after its last. The processes keep running while the daemon restarts, which adopts them.
"""

import asyncio
import contextlib
import datetime
import logging
import os
import signal
import socket
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.system import oom_scores
from netplane.errors import NetworkError
from netplane.relays import http_launch as launch
from netplane.relays.http_backends import Backend, Options
from netplane.relays.http_config import (
    KEEP_ALIVE_SECONDS,
    STEERED,
    Configuration,
    Listed,
    blamed,
    blamed_options,
    certificate_list,
)
from netplane.relays.http_counts import Counts
from netplane.relays.http_launch import PROGRAM, program
from netplane.relays.http_layout import OWNERS, ROUTES, STATE, lacks_spares, map_commands, map_text
from netplane.relays.http_process import CERTIFICATES, Handle, Process

log = logging.getLogger("shoal.netplane")

_RETIREMENT_SECONDS = KEEP_ALIVE_SECONDS + 2.0


class CertificateRefused(NetworkError):
    """HAProxy does not take the certificate with this text."""

    def __init__(self, complaint: str, text: str) -> None:
        super().__init__(f"{PROGRAM} refuses it: {complaint}")
        self.text = text


class OptionsRefused(NetworkError):
    """HAProxy does not start with a backend that has these options."""

    def __init__(self, complaint: str, options: Options) -> None:
        super().__init__(f"{PROGRAM} ended: {complaint}")
        self.options = options


class PortTaken(NetworkError):
    """A port of the ingress can't be bound."""

    def __init__(self, port: int, error: OSError) -> None:
        super().__init__(f"port {port} can't be bound for HTTP requests: {error}")
        self.port = port


class _Left(Handle, frozen=True):
    """A later run must know the process, the numbers that its sockets have there, and the retiring ones."""

    ports: dict[str, int] = {}
    sockets: dict[str, int] = {}
    retiring: tuple[Handle, ...] = ()


def left_ports(run_dir: Path) -> list[int]:
    """Return the ports of the proxy that a daemon has started, for another process than that daemon."""
    try:
        return sorted(msgspec.json.decode((run_dir / "http.json").read_bytes(), type=_Left).ports.values())
    except (OSError, msgspec.MsgspecError):
        return []


class HttpProxy:
    """This class manages the HAProxy process that accepts connections, and those that are retiring."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._mark = str(run_dir / "http")
        """A later daemon, and `relays.supervisor.end_all`, recognize the process by this argument."""
        self._state = run_dir / "http.json"
        self._sockets: dict[str, socket.socket] = {}
        self.descriptors: Mapping[str, int] = {}
        """A new process also gets these descriptors, by their names in the configuration."""
        self._running: Process | None = None
        self._retiring: list[Process] = []
        self._lock = asyncio.Lock()
        """This lock is held while routes or servers change, or the list of processes."""
        self._wanted: tuple[Sequence[Backend], Mapping[str, str]] | None = None
        self._counted: Counts = Counter()
        """These requests were counted by processes that have stopped."""
        self._trials: dict[str, Counter[str]] = {}
        """This has the services on trial, each with what such processes counted of its trial."""

    @property
    def left(self) -> bool:
        """Return whether an earlier run left a proxy's state file."""
        return self._state.exists()

    @property
    def runs(self) -> bool:
        """Return whether there is a process to accept connections."""
        return self._running is not None and not self._running.gone.is_set()

    @property
    def pid(self) -> int:
        """Return the id of the process that accepts connections, or 0 while there is none."""
        return self._running.pid if self._running is not None and self.runs else 0

    @property
    def _processes(self) -> list[Process]:
        return [*self._retiring, *([] if self._running is None else [self._running])]

    def adopt(self, ports: Mapping[str, int]) -> bool:
        """Adopt the processes of an earlier run with their sockets, if they have these ports. All other
        processes exit after their last connection."""
        try:
            left = msgspec.json.decode(self._state.read_bytes(), type=_Left)
            if left.ports == dict(ports):
                for handle in left.retiring:
                    with contextlib.suppress(OSError):  # it has ended
                        self._retiring.append(Process(handle, self._mark))
                        self._retiring[-1].retired = asyncio.get_running_loop().time()
                process = Process(Handle(left.pid, left.stats, left.files), self._mark)
                self._sockets = {name: process.duplicate(number) for name, number in left.sockets.items()}
                self._running = process
                oom_scores.protect(process.pid)
        except (OSError, msgspec.MsgspecError) as error:
            log.info("no HTTP ingress proxy was adopted", extra={"reason": str(error)})
        if self._running is None:  # they would hold the ports
            self.close()
        for pid in set(launch.marked(self._mark)) - {each.pid for each in self._processes}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGUSR1)
        if not ports:
            self._state.unlink(missing_ok=True)
        return self._running is not None

    def take(self, name: str, port: int) -> None:
        """Bind the port that the configuration calls `name`, on IPv4 and IPv6. Raises NetworkError."""
        if name in self._sockets:
            return
        try:
            self._sockets[name] = launch.bound(socket.AF_INET, port)
            with contextlib.suppress(OSError):  # this host has no IPv6
                self._sockets[f"{name}6"] = launch.bound(socket.AF_INET6, port)
        except OSError as error:
            raise PortTaken(port, error) from error

    @property
    def ports(self) -> dict[str, int]:
        """Return the ports that are bound, by their names in the configuration."""
        return {name: each.getsockname()[1] for name, each in self._sockets.items() if not name.endswith("6")}

    async def use_ports(self, ports: Mapping[str, int]) -> bool:
        """Bind these ports and close the others. Return whether that is a change: then all processes exit
        after their last request, and connections to a port that stays wait for the next `run`.

        Raises NetworkError, and then nothing has changed.
        """
        names, former = {port: name for name, port in self.ports.items()}, self._sockets
        if ports == self.ports:
            return False
        if ports:
            launch.usable(program())
        self._sockets = {
            name + family: former[names[port] + family]
            for name, port in ports.items()
            for family in ("", "6")
            if port in names and names[port] + family in former
        }
        try:
            for name, port in ports.items():
                self.take(name, port)
        except NetworkError:
            self._sockets, former = former, self._sockets
            raise
        finally:
            for each in {*former.values()} - {*self._sockets.values()}:
                each.close()
        async with self._lock:
            self._retiring, self._running = self._processes, None
            for process in self._processes:
                await self._stop(process)
            self._state.unlink(missing_ok=True)
        return True

    # --- changes of the running processes -----------------------------------------------------------------

    async def steer(self, wanted: Sequence[Backend], state: Mapping[str, str]) -> None:
        """Give all processes these routes and flags. When this returns, none sends another request to a task
        that is not among them. It does not wait for a reload."""
        async with self._lock:
            self._wanted = wanted, state
            await asyncio.gather(*map(self._steer, self._processes))

    async def _steer(self, process: Process) -> None:
        if self._wanted is None or process.gone.is_set():
            return
        try:
            await process.steer(*self._wanted)
        except OSError as error:
            process.complete = False
            log.warning("%s takes no change of its routes: %r", PROGRAM, error, extra={"pid": process.pid})

    def suffices(self, usual: Collection[Options]) -> bool:
        """Return whether the running process serves all routes as wanted, and has spare backends left."""
        process = self._running
        return process is not None and process.complete and not lacks_spares(process.layout, usual)

    async def certify(self, wanted: Sequence[Listed]) -> bool:
        """Have the process that `run` started serve these certificates; False if that needs a reload.

        A renewed certificate comes before the old one goes. Raises CertificateRefused.
        """
        process = self._running
        if process is None:
            return False
        try:
            for each in wanted:
                if each not in process.listed and (complaint := await process.add_certificate(each)):
                    raise CertificateRefused(complaint, each.text)
            for each in process.listed.keys() - set(wanted):
                await process.remove_certificate(each)
        except OSError as error:
            log.info("a change of certificates needs a reload", extra={"reason": str(error)})
            return False
        return True

    @property
    def untidy(self) -> bool:
        """Return whether `tidy` has something to do, now or soon."""
        return bool(self._retiring) or any(each.withdrawn(()) for each in self._processes)

    async def tidy(self) -> None:
        """Delete withdrawn servers, and stop the retiring processes that can get no further request."""
        async with self._lock:
            for process in self._processes:
                done = process.gone.is_set()
                with contextlib.suppress(OSError):  # it has just ended, or is asked again soon
                    if process.retired is not None:
                        done |= asyncio.get_running_loop().time() - process.retired > _RETIREMENT_SECONDS
                        done = done or not await _stop_accepting(process)
                    if not process.sure:
                        await self._steer(process)
                    await process.sweep(self._trials)
                if done and process is not self._running:
                    await self._stop(process)

    async def _stop(self, process: Process) -> None:
        await process.count()
        await process.count_trials(list(self._trials))
        self._retiring.remove(process)
        self._counted.update(process.counted)
        for id, counted in self._trials.items():
            counted.update(process.trials.get(id, {}))
        process.tell(signal.SIGUSR1)
        process.close()
        Path(process.handle.stats).unlink(missing_ok=True)

    # --- a new process ------------------------------------------------------------------------------------

    async def run(self, configuration: Configuration, ports: Mapping[str, int]) -> None:
        """Start or reload HAProxy with this configuration; the latest `steer` holds for it, too. Raises
        NetworkError or a subclass of this module, and then nothing has changed."""
        path = launch.usable(program())
        for name, port in ports.items():
            self.take(name, port)
        sockets = {name: each.fileno() for name, each in self._sockets.items()}
        with _as_network_error():
            new = await self._start(path, configuration, sockets)
            async with self._lock:
                former, self._running = self._running, new
                await self._steer(new)
                if former is not None:
                    self._retiring.append(former)
                    former.retired = asyncio.get_running_loop().time()
                retiring = tuple(each.handle for each in self._retiring)
                left = _Left(new.pid, new.handle.stats, new.handle.files, dict(ports), sockets, retiring)
                self._state.write_bytes(msgspec.json.encode(left))
                if self._wanted is None:
                    await new.asked(*map_commands(new.handle.files[STATE], {}, {STEERED: "1"}))
                    new.sure = False
                if former is not None:
                    await self._retire(former)
        log.info("the HTTP ingress proxy runs with the current routes", extra={"pid": new.pid})

    async def _retire(self, process: Process) -> None:
        with contextlib.suppress(OSError):
            if self._wanted is not None and await _stop_accepting(process):
                await self._steer(process)
                return
        await self._stop(process)

    async def _start(self, path: str, configuration: Configuration, sockets: Mapping[str, int]) -> Process:
        stats = self._run_dir / f"http-{os.urandom(4).hex()}.sock"
        listed = [_placeholder(), *certificate_list(configuration.certificates, configuration.hosts)]
        with contextlib.ExitStack() as stack:
            pems = launch.all_in_memory({f"PEM{at}": each.text for at, each in enumerate(listed)}, stack)
            paths = [launch.path_of(each) for each in pems.values()]
            lines = (" ".join((at, *each.hosts)) for at, each in zip(paths, listed, strict=True))
            files = {
                **configuration.files,
                "CONFIGURATION": configuration.text,
                ROUTES: configuration.routes,
                OWNERS: map_text(configuration.layout.owners),
                STATE: map_text(configuration.state),
                CERTIFICATES: "".join(f"{line}\n" for line in lines),
            }
            handed = {
                **self.descriptors,
                **sockets,
                **pems,
                **launch.all_in_memory({**files, "SAID": ""}, stack),
            }
            known = {name: launch.path_of(handed[name]) for name in files}
            with launch.control(stats) as control:
                handed["STATS"] = control.fileno()
                pid = await asyncio.to_thread(launch.start, path, self._mark, handed, files)
            new = Process(Handle(pid, str(stats), known))
            try:
                await new.answers()
            except BaseException as error:
                new.tell(signal.SIGKILL)
                new.close()
                stats.unlink(missing_ok=True)
                if isinstance(error, NetworkError) and (complaint := launch.complaint(handed["SAID"])):
                    if number := blamed(complaint, paths):
                        raise CertificateRefused(complaint, listed[number].text) from error
                    options = blamed_options(complaint, configuration, known["CONFIGURATION"])
                    if options is not None:
                        raise OptionsRefused(complaint, options) from error
                    raise NetworkError(f"{PROGRAM} ended: {complaint}") from error
                raise
        new.layout, new.state, new.sure = configuration.layout, configuration.state, True
        new.listed = dict(zip(listed[1:], paths[1:], strict=True))
        return new

    # --- counts -------------------------------------------------------------------------------------------

    async def counts(self) -> Counts:
        """Return the request counts since the adopted processes, or else this run, began."""
        for process in self._processes:
            await process.count()
        totals = self._counted.copy()
        for process in self._processes:
            totals.update(process.counted)
        return totals

    async def refused_ports(self) -> tuple[tuple[str, int], ...]:
        """Return the services, by id, and ports at which requests got no connection to any task."""
        process = self._running
        return await process.refused_ports() if process is not None else ()

    @property
    def server_errors(self) -> int:
        """Return the running process's number of 5xx answers, as `refused_ports` last read it."""
        return self._running.server_errors if self._running is not None else 0

    def watch(self, services: Collection[str]) -> None:
        """Count the requests of the versions on trial of these services, by id."""
        self._trials = {id: self._trials.get(id, Counter()) for id in services}
        for process in self._processes:
            process.trials = {id: each for id, each in process.trials.items() if id in services}

    async def trial_counts(self) -> dict[str, Counter[str]]:
        """Return the counts of the versions on trial, by service id; none if no process counts them."""
        if self._running is None:
            return {}
        for process in self._processes:
            await process.count_trials(list(self._trials))
        return {
            id: sum((each.trials.get(id, Counter()) for each in self._processes), earlier)
            for id, earlier in self._trials.items()
        }

    async def responds(self, seconds: float = 2.0) -> bool:
        """Return whether the process, or one that replaces it meanwhile, answers within this time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    with contextlib.suppress(OSError):
                        if self._running is not None and await self._running.asked("show info"):
                            return True
                    await asyncio.sleep(seconds / 20)
        return False

    async def ended(self) -> None:
        """Wait until the process that accepts connections ends."""
        if self._running is not None:
            await self._running.gone.wait()

    def close(self) -> None:
        """Detach from the processes, which keep running for the next daemon to adopt."""
        for process in self._processes:
            process.close()
        for each in self._sockets.values():
            each.close()
        self._running, self._retiring, self._sockets = None, [], {}


async def _stop_accepting(process: Process) -> int:
    """Have a process accept no connection, and return how many it has. Unlike a signal, this leaves it its
    runtime API; unlike `disable frontend`, it leaves the shared sockets alone. Raises OSError."""
    await process.asked("set maxconn frontend http 0")
    return await process.connections()


@cache
def _placeholder() -> Listed:
    """Return the crt-list's first line, which is for no real name: HAProxy never lets go of that one."""
    key, host = ec.generate_private_key(ec.SECP256R1()), "placeholder.invalid"
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, host)])
    day = datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, day, day).sign(
        key, hashes.SHA256()
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return Listed((certificate.public_bytes(pem) + private).decode(), (host,))


@contextlib.contextmanager
def _as_network_error() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise NetworkError(f"{PROGRAM} can't be started: {error}") from error
