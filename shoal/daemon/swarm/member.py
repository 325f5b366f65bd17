"""Keeps a node's membership, manager process and agent in step."""

import asyncio
import logging
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import Clock
from shoal.daemon.agent.runner import AgentRunner
from shoal.daemon.manager.files import ManagersFiles
from shoal.daemon.manager.process import ManagerProcess
from shoal.daemon.manager.proxy import NOT_IN_SWARM, ManagerProxy
from shoal.daemon.membership import MembershipStore
from worker.agent.session import former_managers

log = logging.getLogger("shoal.daemon.swarm")


class RequestedRole(NamedTuple):
    """The managers request a role, or "removed"; the role is "" when the node has a new certificate."""

    role: str
    node_id: str


class Member:
    """A member holds the state that init, join, renewal, address changes and leave change, under `lock`.

    The agent tells it what it hears from the managers (worker.agent.agent.NodeEvents).
    """

    def __init__(
        self,
        store: MembershipStore,
        agents: AgentRunner,
        proxy: ManagerProxy,
        files: ManagersFiles,
        log_as: tuple[str, str],
        clock: Clock,
        manager_options: Sequence[str] = (),
    ) -> None:
        """`log_as` is the manager process's log level and format; `manager_options` are its further flags."""
        self.store = store
        self.agents = agents
        self.proxy = proxy
        self.files = files
        self.manager = ManagerProcess(self._manager_arguments, files, clock)
        self.lock = asyncio.Lock()
        self.membership: Membership | None = None
        self.refused: Membership | None = None
        """The membership is here instead while the machine is refused as a clone."""
        self.error = ""
        """This says why the node has left its cluster, or has no manager."""
        self.requested_roles: asyncio.Queue[RequestedRole] = asyncio.Queue()
        self._log_as = log_as
        self._manager_options = manager_options

    # --- its parts ----------------------------------------------------------------------------------------

    async def start_agent(self) -> None:
        """Start the agent, which adopts the node's tasks and opens a session with the managers."""
        assert self.membership is not None, "an agent runs for a member only"
        await self.agents.start(self.membership, self)

    async def restart_agent(self) -> None:
        """Restart the agent with the current membership; containers keep running."""
        await self.agents.stop()
        await self.start_agent()

    async def start_manager(self, extra: Sequence[str] = (), told: bytes = b"") -> None:
        """Start the manager process, which has to answer. Raises ManagerFailed."""
        self.error = ""
        await self.manager.start(extra, told)
        self.proxy.attach(str(self.files.socket))

    async def resume_manager(self) -> None:
        """Start the manager process, and keep trying; `manager.error` says why it does not run."""
        await self.manager.resume()
        self.proxy.attach(str(self.files.socket))

    async def stop_manager(self, refusal: str) -> None:
        """Stop the manager process, and refuse requests for it with this message from now on."""
        await self.proxy.detach(refusal)
        await self.manager.stop()

    async def undo(self) -> None:
        """Leave the cluster, and remove all that the node had of it."""
        try:
            await self.agents.abandon()
        finally:
            await self.stop_manager(NOT_IN_SWARM)
            self.store.forget()
            if self.refused is not None:
                self.error = ""
            self.membership = self.refused = None

    async def leave_as_removed(self) -> None:
        """Leave a cluster whose managers no longer list this node.

        Nobody on this machine has asked for that, so even the tasks' anonymous volumes stay.
        """
        reason, kept = self.error, self.agents.keep_anonymous_volumes()
        if kept:
            listing = "docker volume ls --filter dangling=true"
            reason += f". Its tasks' anonymous volumes are kept, and `{listing}` lists them"
        log.warning(
            "this node was removed from its cluster", extra={"reason": reason, "volumes": ",".join(kept)}
        )
        await self.undo()
        self.error = reason  # only now, as the managers repeat their message until the agent has stopped

    async def log_as(self, level: str, log_format: str) -> None:
        """Set the manager process's log level and format, now and for its next start."""
        self._log_as = level, log_format
        if self.proxy.attached:
            try:
                await self.proxy.call("PUT", f"/internal/log?level={level}&format={log_format}")
            except ShoalError as error:
                log.warning("the manager logs as before until it restarts", extra={"reason": str(error)})

    @property
    def other_managers(self) -> list[ManagerAddress]:
        """Return the cluster's managers without this node."""
        membership = self.membership
        return [m for m in membership.managers if m.node_id != membership.node_id] if membership else []

    def _manager_arguments(self) -> list[str]:
        membership = self.membership
        assert membership is not None, "a manager is started for a member only"
        level, log_format = self._log_as
        return [
            "--user={}:{}".format(*self.files.account),
            f"--node-id={membership.node_id}",
            f"--state-dir={self.store.raft}",
            f"--certificates={self.store.certificates}",
            f"--socket={self.files.socket}",
            f"--listen={membership.listen_address}",
            f"--advertise={membership.advertise_address}",
            *(f"--join={other.node_id}={other.address}" for other in self.other_managers),
            f"--log-level={level}",
            f"--log-format={log_format}",
            *self._manager_options,
        ]

    # --- what the managers say ----------------------------------------------------------------------------

    @property
    def node_id(self) -> str:
        """Return this node's id in its cluster, or ""."""
        return self.membership.node_id if self.membership else ""

    def former_managers(self) -> Sequence[str]:
        """Return the addresses of former managers."""
        return self.membership.former_managers if self.membership is not None else ()

    def managers_changed(self, managers: Sequence[ManagerAddress]) -> None:
        """Remember the managers for the next start."""
        if (known := self.membership) is not None and managers:
            former = former_managers(known.former_managers, known.managers, managers)
            self.membership = replace(known, managers=tuple(managers), former_managers=former)
            try:
                self.store.save(self.membership)
            except OSError as error:  # known for now; the next change writes it
                log.error("can't write this node's membership", extra={"error": str(error)})

    def role_changed(self, role: str) -> None:
        """Request a renewal, because the node has another role or its certificate expires soon."""
        self.requested_roles.put_nowait(RequestedRole(role, self.node_id))

    def removed(self, message: str) -> None:
        """Note that the managers have removed this node."""
        self.requested_roles.put_nowait(RequestedRole("removed", self.node_id))
        self.error = message

    def has_certificate(self) -> None:
        """Note that the node has a new certificate, which changes the time of the next renewal."""
        self.requested_roles.put_nowait(RequestedRole("", self.node_id))
