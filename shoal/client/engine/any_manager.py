"""Turns to another manager of the same cluster when the one that was named is away.

Only a read, a request that has not been sent, or one that a node has refused as it is no manager, goes to the
next manager. A write that got no answer may have been carried out, so it ends the command.
"""

import json
import socket
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from cluster.errors import ShoalError
from shoal.client.engine.errors import EngineError, NotAManager, Unreachable
from shoal.client.engine.known_clusters import KnownClusters
from shoal.client.engine.requests import Engine, Json

if TYPE_CHECKING:
    from http.client import HTTPResponse

LOOK_SECONDS = 10.0
"""A manager has this long to say how it is, if there are others to ask."""
SLOW_SECONDS = 2.0
"""A failure that takes this long is remembered, so that the next commands don't wait for it again."""
_T = TypeVar("_T")


class _NoManager(Unreachable):
    """All managers were tried."""


class AnyManager(Engine):
    """This engine is the first of several managers that works.

    Args:
        hosts: the addresses that the user has named, in order.
        known: the memory of clusters, which is kept up to date.
        remembered: whether the managers that the first host has told of are tried after `hosts`.
        of_cluster: whether the first host only stands for its cluster, even after it has ceased to manage it.
        options: as for `Engine`.
    """

    def __init__(
        self,
        hosts: Sequence[str],
        known: KnownClusters,
        *,
        remembered: bool,
        of_cluster: bool = False,
        **options: Any,
    ) -> None:
        for host in hosts[1:]:
            Engine(host, **options).close()  # a mistake in the list shows today, and not in an outage
        super().__init__(hosts[0], **options)
        self._hosts, self._known, self._remembered = list(hosts), known, remembered
        self._of_cluster = of_cluster or len(hosts) > 1
        self._cluster = next(filter(None, map(known.cluster_at, hosts)), "")
        self._lock = threading.RLock()
        self._settled = self._looking = False

    def connect(self, timeout: float | None) -> socket.socket:
        """Return a connection to a manager that works. Raises Unreachable with each one's trouble."""
        with self._lock:
            if not self._settled and not self._looking:
                self._settle()
            try:
                return super().connect(timeout)
            except Unreachable as error:
                if self._looking:
                    raise
                self._move(str(error))
                return super().connect(timeout)

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Send one request as `Engine` does; a read that gets no answer is put to another manager."""
        send = partial(
            super().request, method, path, query=query, body=body, headers=headers, timeout=timeout
        )
        try:
            return self._at_a_manager(send, body)
        except Unreachable as error:
            is_read = method == "GET" or path.endswith("/verdict")  # its question needs a body
            if not is_read or isinstance(error, _NoManager):
                raise
            with self._lock:
                self._move(str(error))
        return self._at_a_manager(send, body)

    def upgrade(self, path: str, body: object) -> tuple[socket.socket, dict[str, str]]:
        """Take over a connection as `Engine` does, at a node that still is a manager."""
        return self._at_a_manager(partial(super().upgrade, path, body), body)

    @contextmanager
    def stream(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
    ) -> Iterator["HTTPResponse"]:
        """Begin a stream as `Engine` does, at a node that still is a manager."""
        begin = partial(super().stream, method, path, query=query, body=body, headers=headers)
        with ExitStack() as stack:
            yield self._at_a_manager(lambda: stack.enter_context(begin()), body)

    def _at_a_manager(self, send: Callable[[], _T], body: object) -> _T:
        """Send a request, and again elsewhere if the node was demoted, which /info shows late."""
        demoted: set[str] = set()
        while True:
            try:
                return send()
            except NotAManager as error:
                if not self._of_cluster or hasattr(body, "read"):  # a file is read only once
                    raise
                with self._lock:
                    demoted.add(self.host)
                    try:
                        self._move(f"{self.host} is no manager", without=demoted)
                    except _NoManager:
                        raise error from None

    def _settle(self) -> None:
        """Stay with the first host if it is well, or if no other is: its answers then say what is wrong."""
        if self._known.was_silent(self.host):
            with suppress(_NoManager):
                self._move(f"{self.host} did not answer a moment ago")
                self._settled = True
                return
        began = time.monotonic()
        try:
            swarm = self._look()
        except Unreachable as error:
            if time.monotonic() - began >= SLOW_SECONDS and self._others():
                self._known.note_silence(self.host)
            self._move(str(error))
        except EngineError:
            pass  # such as a wrong token, which the command's own request will be told
        else:
            if swarm.get("Cluster"):
                if not self._stays_with(swarm["Cluster"]["ID"]):
                    self._settled = True
                    return
                self._cluster = swarm["Cluster"]["ID"]
                self._known.note(self.host, swarm)
            if _is_no_manager(swarm) and not self._of_cluster:
                self._known.forget(self.host)
            elif trouble := _trouble(swarm):
                try:
                    self._move(f"{self.host} {trouble}")
                except _NoManager:
                    self._settled = True
        self._settled = True

    def _stays_with(self, cluster: str) -> bool:
        """Compare the first host's cluster with the memory. Return False after a move to the remembered one.

        Raises _NoManager if a list's first host has changed its cluster, and no other has followed it.
        """
        changed = self._cluster not in ("", cluster)
        why = f"{self.host} belongs to another cluster ({cluster}, not {self._cluster})"
        listed = [host for host in self._hosts if host != self.host]
        if changed and self._of_cluster:
            try:
                self._move(why)
            except _NoManager as error:
                if not [host for host in listed if self._is_of(host, cluster)]:
                    hint = f"To use its new cluster, name it alone: --host {self.host}"
                    raise _NoManager(f"{error}\n{hint}") from None
            else:
                return False
        if changed:
            self.on_warning(f"warning: {why} since its last use")
        for host in listed:
            if self._known.cluster_at(host) not in ("", cluster) and not self._is_of(host, cluster):
                self.on_warning(f"warning: using {self.host}, but {host} was last seen in another cluster")
        return True

    def _is_of(self, host: str, cluster: str) -> bool:
        """Return whether another listed host now manages this cluster, and remember it if so."""
        before = self.host
        try:
            self._aim(host, known_only=False)
            swarm = self._look()
        except ShoalError:
            return False
        finally:
            self._aim(before, known_only=False)
        if same := (swarm.get("Cluster") or {}).get("ID") == cluster:
            self._known.note(host, swarm)
        return bool(same)

    def _others(self) -> list[str]:
        remembered = self._known.other_managers(self._hosts[0]) if self._remembered else []
        return [host for host in dict.fromkeys([*self._hosts, *remembered]) if host != self.host]

    def _look(self) -> Json:
        """Return what the present host says of its cluster. Raises Unreachable, EngineError."""
        self._looking = True
        try:
            timeout = LOOK_SECONDS if self._others() else self._timeout
            answer = self._exchange("GET", "/info", None, {}, timeout)
            return dict(json.loads(answer.body).get("Swarm") or {})
        except (ValueError, AttributeError) as error:
            raise self._stranger() from error
        finally:
            self._looking = False

    def _move(self, why: str, without: Collection[str] = ()) -> None:
        """Turn to the next manager of the same cluster that works, and say so. Raises _NoManager."""
        before, troubles = self.host, [why]
        for host in (each for each in self._others() if each not in without):
            try:
                self._aim(host, known_only=host not in self._hosts)
                swarm = self._look()
            except ShoalError as error:
                troubles.append(str(error) if isinstance(error, Unreachable) else f"{host}: {error}")
                continue
            trouble = _trouble(swarm)
            if not trouble and self._cluster not in ("", swarm["Cluster"]["ID"]):
                trouble = f"belongs to another cluster ({swarm['Cluster']['ID']}, not {self._cluster})"
            if trouble:
                troubles.append(f"{host} {trouble}")
                continue
            self._cluster, self._version = swarm["Cluster"]["ID"], None
            self._known.note(host, swarm)
            self.on_warning(f"Using the manager at {host} ({why})")
            return
        if self.host != before:
            self._aim(before, known_only=before not in self._hosts)
        raise _NoManager("\n".join(troubles))


def _is_no_manager(swarm: Json) -> bool:
    """Return whether a node is a worker or in no cluster, and not just a manager in trouble."""
    managers = [each["NodeID"] for each in swarm.get("RemoteManagers") or ()]
    state = swarm.get("LocalNodeState", "inactive")
    return state == "inactive" or (state == "active" and swarm.get("NodeID") not in managers)


def _trouble(swarm: Json) -> str:
    """Return why a node can't answer for its cluster, or ""."""
    if _is_no_manager(swarm):
        return "is no manager"
    if swarm.get("Error") or not swarm.get("Cluster"):
        return f"is out of order: {swarm.get('Error') or swarm['LocalNodeState']}"
    return ""
