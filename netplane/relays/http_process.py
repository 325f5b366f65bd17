"""Changes one running HAProxy through its runtime API: routes, servers and certificates."""

import asyncio
import contextlib
import ctypes
import logging
import os
import signal
import socket
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from netplane.errors import NetworkError
from netplane.relays.http_backends import (
    ONCE,
    WAITING_SERVER,
    Backend,
    server_address,
    server_arguments,
)
from netplane.relays.http_config import ACCOUNT, KNOWN, RETIRING, STEERED, Listed
from netplane.relays.http_counts import (
    COMMAND,
    Counts,
    Refusals,
    counts,
    rows,
    servers_commands,
    trial_commands,
    trial_counts,
)
from netplane.relays.http_launch import PROGRAM
from netplane.relays.http_layout import (
    KEPT,
    OWNERS,
    ROUTES,
    STATE,
    Layout,
    abandoned,
    commands,
    kept_flags,
    map_commands,
    place,
)
from netplane.relays.http_redirects import PLAIN
from netplane.relays.http_stuck import end_attempts, end_stuck
from netplane.relays.http_unanswered import TRIAL_SERVER
from netplane.relays.supervisor import ExitWatch, Patience

log = logging.getLogger("shoal.netplane")

CERTIFICATES = "CERTIFICATES"
_READY_SECONDS, _POLL_SECONDS, _ANSWER_SECONDS = 60.0, 0.02, 5.0
_UNUSED_SECONDS = 4.0  # a request that pauses before a retry still has its server, but no statistic shows it
_MAX_LINE = 8 << 10
_MAX_PAYLOAD = 32 << 10
_FRONTEND = "show stat http 1 -1"
_DONE = ("", "New server registered.")
_EXPERIMENTAL = "experimental-mode on"  # HAProxy 2.4 adds and deletes servers only so

_PIDFD_GETFD = 438  # the same on every architecture
_libc = ctypes.CDLL(None, use_errno=True)


class Handle(msgspec.Struct, frozen=True):
    """A later daemon reaches a process by its id and its socket. `files` has the paths by which it knows its
    maps and its crt-list."""

    pid: int
    stats: str
    files: dict[str, str]


class Process:
    """This is a HAProxy process, held by a descriptor so that no other process gets its signals."""

    def __init__(self, handle: Handle, mark: str = "") -> None:
        """Args: mark: a word of the command line. Raises OSError if there is no such process."""
        self.handle = handle
        self.pid = handle.pid
        self.layout = Layout({}, {}, {})
        self.state: Mapping[str, str] = {}
        self.listed: dict[Listed, str] = {}
        """These are its certificates, each with the name by which it knows it."""
        self.sure = False
        """If not set, `layout` and `state` are read from the process before the next change."""
        self.complete = True
        """If not set, it can't serve all routes as they are wanted."""
        self.retired: float | None = None
        """Since this time of the event loop, a newer process takes the connections."""
        self.counted: Counts = Counter()
        self.trials: dict[str, Counter[str]] = {}
        self._refusals, self.server_errors = Refusals(), 0
        self._unused_since: dict[tuple[str, str], float] = {}
        self._undeletable: set[tuple[str, str]] = set()
        self._descriptor = os.pidfd_open(self.pid)
        if mark and mark.encode() not in Path(f"/proc/{self.pid}/cmdline").read_bytes().split(b"\0"):
            os.close(self._descriptor)
            raise ProcessLookupError(self.pid)
        self.gone = asyncio.Event()
        self._end = ExitWatch(self.pid, self.gone.set)

    async def answers(self) -> None:
        """Wait until the process answers. Raises NetworkError."""
        patience = Patience(self.pid, _READY_SECONDS)
        while not self.gone.is_set():
            with contextlib.suppress(OSError):
                if await self.asked("show info"):
                    return
            if patience.is_over():
                raise NetworkError(f"{PROGRAM} did not answer within {_READY_SECONDS:.0f} s")
            await asyncio.sleep(_POLL_SECONDS)
        raise NetworkError(f"{PROGRAM} ended at once")

    async def asked(self, command: str) -> str:
        """Return the answer to a command. Raises OSError."""
        async with asyncio.timeout(_ANSWER_SECONDS):
            reader, writer = await asyncio.open_unix_connection(self.handle.stats)
            try:
                writer.write(f"{command}\n".encode())
                return (await reader.read()).decode(errors="replace")
            finally:
                writer.close()

    async def _asked_all(self, many: Iterable[str]) -> str:
        lines: list[str] = []
        for command in many:
            if not lines or len(lines[-1]) + len(command) > _MAX_LINE:
                lines.append(_EXPERIMENTAL)
            lines[-1] += f"; {command}"
        return "".join([await self.asked(line) for line in lines])

    # --- routes and servers -------------------------------------------------------------------------------

    async def steer(self, wanted: Sequence[Backend], state: Mapping[str, str]) -> None:
        """Give the process these routes and flags. When this returns, it sends no further request to any
        other task. Raises OSError."""
        files = self.handle.files
        if not self.sure:
            await self._read()
        if KNOWN not in state:  # the daemon has restarted, and the process knows more
            state = {**self.state, **state}
        placement = place(self.layout, wanted, challenges=ACCOUNT in state)
        state = {**state, STEERED: "1", **({} if self.retired is None else {RETIRING: "1"})}
        self.sure = False
        # A name is marked as plain before its route gets the backend that redirects. A backend loses its mark
        # KEPT before it gets servers that may not keep connections.
        early = {**self.state, **{key: value for key, value in state.items() if key.endswith(PLAIN)}}
        kept = kept_flags(placement.layout)
        early, state = (
            {key: value for key, value in each.items() if not key.endswith(KEPT)} | kept
            for each in (early, state)
        )
        changes = [
            *map_commands(files[STATE], self.state, early),
            *commands(self.layout, placement, files),
            *map_commands(files[STATE], early, state),
        ]
        said = await self._change(changes, abandoned(self.layout, placement))
        if complaints := [line for line in said.splitlines() if line.strip() not in _DONE]:
            log.warning("%s refuses a change of its routes: %s", PROGRAM, complaints[0])
        self._unused_since = {
            (name, server): since
            for (name, server), since in self._unused_since.items()
            if not placement.layout.servers.get(name, {}).get(server)
        }
        self.layout, self.state, self.sure = placement.layout, state, not complaints
        self.complete = placement.complete and not complaints

    async def _change(self, changes: Sequence[str], withdrawn: Collection[str]) -> str:
        """Run commands, have the requests that wait for `withdrawn` servers retry, and return the answers.

        HAProxy pauses for a second before a retry if a backend has only one server. So the server at which
        requests wait is disabled last; by then its address leads to the tasks, too.
        """
        if not withdrawn:
            return await self._asked_all(changes)
        last = [each for each in changes if each.startswith("disable") and f"/{WAITING_SERVER}_" in each]
        said = await self._asked_all(each for each in changes if each not in last)
        await asyncio.to_thread(end_attempts, self.pid, set(map(server_address, withdrawn)))
        return said + await self._asked_all(last)

    async def _read(self) -> None:
        tables = {}
        for name in (ROUTES, OWNERS, STATE):
            entries = map(str.split, (await self.asked(f"show map {self.handle.files[name]}")).splitlines())
            tables[name] = {each[1]: each[2] for each in entries if len(each) == 3}
        owners: dict[str, str] = {}
        servers: dict[str, dict[str, bool]] = {}
        for row in rows(await self.asked("show stat -1 6 -1")):
            name = row["pxname"].removesuffix(ONCE)
            if row["svname"] != "BACKEND":
                known = servers.setdefault(name, {})
                known[row["svname"]] = known.get(row["svname"], False) or "MAINT" not in row["status"]
            elif "-" in name:
                owners[name] = tables[OWNERS].get(name, "")
        self.layout, self.state = Layout(owners, tables[ROUTES], servers), tables[STATE]

    def withdrawn(self, on_trial: Collection[str]) -> list[tuple[str, str]]:
        """Return the servers to delete, each after its backend. A trial's servers stay, for their counts."""
        return [
            (name, server)
            for name, servers in self.layout.servers.items()
            for server, on in servers.items()
            if not on and (name, server) not in self._undeletable
            if not (server.startswith(TRIAL_SERVER) and self.layout.owners[name] in on_trial)
        ]

    async def sweep(self, on_trial: Collection[str]) -> None:
        """Delete the withdrawn servers whose requests are over, and end those that hang. Raises OSError."""
        off = {name for name, servers in self.layout.servers.items() if not all(servers.values())}
        stats = rows(await self._asked_all(each for name in off for each in servers_commands(name)))
        disabled = [row for row in stats if "MAINT" in (row.get("status") or "")]
        busy = {(row["pxname"].removesuffix(ONCE), row["svname"]) for row in disabled if row["scur"] != "0"}
        if busy:
            addresses = {server_address(server) for _, server in busy}
            await asyncio.to_thread(end_stuck, self.pid, self.duplicate, addresses)
        now, unused = asyncio.get_running_loop().time(), set(self.withdrawn(on_trial)) - busy
        self._unused_since = {each: self._unused_since.get(each, now) for each in unused}
        for (name, server), since in self._unused_since.items():
            if now - since >= _UNUSED_SECONDS and self.sure:
                await self._delete(name, server)

    async def _delete(self, name: str, server: str) -> None:
        """Delete a server from both sections or from neither, so that they stay alike."""
        self.sure = False
        if "Server deleted" not in await self._asked_all([f"del server {name}/{server}"]):
            self._undeletable.add((name, server))  # HAProxy 2.4 keeps those that it started with
        elif "Server deleted" not in await self._asked_all([f"del server {name}{ONCE}/{server}"]):
            await self._asked_all([f"add server {name}/{server} {server_arguments(server, name)}"])
            self._undeletable.add((name, server))
        else:
            left = {each: on for each, on in self.layout.servers[name].items() if each != server}
            self.layout = self.layout._replace(servers={**self.layout.servers, name: left})
        self.sure = True

    # --- certificates -------------------------------------------------------------------------------------

    async def add_certificate(self, listed: Listed) -> str:
        """Serve a certificate, and return ""; or return why HAProxy refuses it. Raises OSError, also for one
        that is too long for a command."""
        text = "".join(f"{line}\n" for line in listed.text.splitlines() if line.strip())
        if len(text) > _MAX_PAYLOAD:
            raise OSError(f"a certificate of {len(text)} bytes is too long for a command")
        name = f"certificate-{os.urandom(8).hex()}"
        line = " ".join((name, *listed.hosts))
        for command, done in (
            (f"new ssl cert {name}", "New empty certificate store"),
            (f"set ssl cert {name} <<\n{text}", "Transaction created"),
            (f"commit ssl cert {name}", "Success!"),
            (f"add ssl crt-list {self.handle.files[CERTIFICATES]} <<\n{line}\n", "Success!"),
        ):
            if done not in (said := await self.asked(command)):
                await self.asked(f"abort ssl cert {name}; del ssl cert {name}")
                return " ".join(said.split()) or "it gives no reason"
        self.listed[listed] = name
        return ""

    async def remove_certificate(self, listed: Listed) -> None:
        """Stop serving a certificate; connections that use it go on. Raises OSError."""
        name = self.listed[listed]
        said = await self.asked(f"del ssl crt-list {self.handle.files[CERTIFICATES]} {name}")
        if "deleted in crtlist" not in said:
            raise OSError(f"a certificate can't be removed: {said.strip()}")
        del self.listed[listed]
        await self.asked(f"del ssl cert {name}")

    # --- counts -------------------------------------------------------------------------------------------

    async def count(self) -> None:
        """Bring `counted` up to date, unless the process has ended."""
        with contextlib.suppress(OSError):
            if not self.sure:
                owners = (await self.asked(f"show map {self.handle.files[OWNERS]}")).splitlines()
                known = {each[1]: each[2] for each in map(str.split, owners) if len(each) == 3}
            else:
                known = dict(self.layout.owners)
            if said := await self.asked(COMMAND):
                self.counted = await asyncio.to_thread(counts, said, known)

    async def count_trials(self, services: Collection[str]) -> None:
        """Bring `trials` up to date for these services, unless the process has ended."""
        with contextlib.suppress(OSError):
            for id in services:
                own = [name for name, owner in self.layout.owners.items() if owner == id]
                if said := await self._asked_all(each for name in own for each in trial_commands(name)):
                    self.trials[id] = trial_counts(said)

    async def refused_ports(self) -> tuple[tuple[str, int], ...]:
        """Return the services and ports whose tasks take no connection. Backends are read only after a 5xx,
        and while some are suspect."""
        with contextlib.suppress(OSError):
            errors = sum(int(row["hrsp_5xx"]) for row in rows(await self.asked(_FRONTEND)))
            if errors != self.server_errors or self._refusals.ports(self.layout):
                self.server_errors = errors
                await asyncio.to_thread(self._refusals.take, await self.asked(COMMAND), self.layout)
        return self._refusals.ports(self.layout)

    async def connections(self) -> int:
        """Return how many connections of clients the process has. Raises OSError."""
        return sum(int(row["scur"]) for row in rows(await self.asked(_FRONTEND)))

    # --- the process --------------------------------------------------------------------------------------

    def duplicate(self, number: int) -> socket.socket:
        """Return one of its sockets, by its descriptor there. Raises OSError."""
        copy = _libc.syscall(_PIDFD_GETFD, self._descriptor, number, 0)
        if copy < 0:
            code = ctypes.get_errno()
            raise OSError(code, os.strerror(code))
        return socket.socket(fileno=copy)

    def tell(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has ended."""
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(self._descriptor, number)

    def close(self) -> None:
        """Detach from the process."""
        self._end.close()
        os.close(self._descriptor)
