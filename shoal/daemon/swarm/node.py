"""Lets a node create, join and leave a cluster, change its role, and resume after a restart."""

import asyncio
import logging
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from cluster.api.restore import RestoreRequest
from cluster.cancellation import cancel_and_wait, race
from cluster.defaults import DATA_PATH_PORT
from cluster.errors import Conflict, Unavailable
from cluster.ids import new_id
from cluster.objects.node import MissingAddress
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import SECOND, Clock, Random
from cluster.states import Role
from manager.keys.locks import Lock, lock_in, parse_unlock_key
from manager.keys.sealing import new_key
from shoal.daemon.manager.proxy import NOT_A_MANAGER, NOT_IN_SWARM, NoManagerHere
from shoal.daemon.membership import LOCKED
from shoal.daemon.swarm.address_change import Moving
from shoal.daemon.swarm.clock_check import ClockCheck
from shoal.daemon.swarm.clones import CloneGuard
from shoal.daemon.swarm.following import follow_managers
from shoal.daemon.swarm.join import join
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.recovery import Recovery
from shoal.daemon.swarm.renewal import Renewal
from shoal.daemon.swarm.requests import InitRequest, JoinRequest, addresses
from shoal.daemon.swarm.restore import Prepare

T = TypeVar("T")

log = logging.getLogger("shoal.daemon.swarm")

ALREADY = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
)
STATE_LOST = (
    "this manager's copy of the cluster's state is gone, and it knows no other manager to get it from: "
    'restore it, or use "docker swarm leave --force"'
)

READY_TIMEOUT = 5 * SECOND
"""How long init and join wait for the managers to count this node as ready."""
RESTORE_READY_TIMEOUT = 60 * SECOND
"""A restore waits longer, because its next steps put volumes on this node and need the node's hostname."""


class NodeState(NamedTuple):
    """This snapshot holds a node's state in its cluster, for GET /info and the header of /_ping."""

    membership: Membership | None
    pending: str
    """This is "pending" while a join is under way."""
    locked: bool
    failure: str
    """This says why the manager does not run, or why the node has left."""
    silence: str
    """This says why the agent has no session."""
    exit_reason: str = ""
    """This says why the previous manager process failed, if that was recently."""
    refused: bool = False
    """The machine is refused as a clone; `failure` says so."""
    time_fault: str = ""
    """This says that the clock is wrong, or that the certificate is not valid by it."""
    missing: tuple[MissingAddress, ...] = ()
    """The node waits for these addresses."""

    @property
    def waiting(self) -> str:
        """Return which addresses the node waits for and what to do, or ""."""
        return " ".join(each.on_this_node for each in self.missing)

    @property
    def ping(self) -> str:
        """Return the Swarm header of /_ping."""
        if self.membership is None:
            return "error" if self.refused else self.pending or "inactive"
        return "locked" if self.locked else f"active/{self.membership.role.value}"

    def info(self, seen: dict[str, Any] | None) -> dict[str, Any]:
        """Return the Swarm part of GET /info; `seen` is the answer of this node's manager."""
        membership = self.membership
        if membership is None or self.pending:
            return _outside(self.pending or self.ping, "", self.failure)
        if self.locked:
            return _outside("locked", membership.address, LOCKED)
        if seen is not None:
            return {
                **seen,
                "NodeAddr": membership.address,
                "Error": self.waiting or self.time_fault or seen["Error"] or self.exit_reason,
            }
        return {
            "NodeID": membership.node_id,
            "NodeAddr": membership.address,
            "LocalNodeState": "error" if self.failure else "active",
            "ControlAvailable": False,
            "Error": self.waiting or self.failure or self.silence,
            "RemoteManagers": [{"NodeID": m.node_id, "Addr": m.address} for m in membership.managers],
        }


def _outside(state: str, address: str, error: str) -> dict[str, Any]:
    return {
        "NodeID": "",
        "NodeAddr": address,
        "LocalNodeState": state,
        "ControlAvailable": False,
        "Error": error,
        "RemoteManagers": None,
    }


class SwarmNode:
    """The swarm node is what the API and the daemon call for all changes of the node's membership.

    State changes are serialised: one of init, join, leave, promote and demote at a time.
    """

    def __init__(
        self,
        member: Member,
        clock: Clock,
        rng: Random,
        advertise_address: str = "",
        data_path_address: str = "",
    ) -> None:
        """For the addresses, see `Moving`."""
        self._member = member
        self._clock = clock
        self._rng = rng
        self._renewal = Renewal(member, clock, rng)
        self._clock_check = ClockCheck(member, clock)
        self._moving = Moving(member, clock, advertise_address, data_path_address)
        self._recovery = Recovery(member, clock, rng)
        self._clones = CloneGuard(member, clock)
        self.usual_address = ""
        """`swarm init` and `join` advertise this address or interface when they name none."""
        self._pending = ""  # "pending" while a join is under way
        self._under_way: set[asyncio.Task[Any]] = set()

    # --- life ---------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Resume the membership on disk, if there is one."""
        self._member.membership = membership = self._member.store.load()
        if membership is not None:
            if membership.role is Role.MANAGER:
                self._member.store.look_at_lock()
            await self._resume(membership)

    async def _resume(self, membership: Membership) -> None:
        self._member.membership = await self._moving.settle(membership)
        if not await self._clones.admits(self._member.membership):
            return
        if self._member.membership.role is Role.MANAGER:
            # Without its manager the node still runs its tasks; `docker info` shows the error.
            if self._member.store.locked:
                self._member.proxy.refusal = LOCKED
                log.warning("this manager is locked; `docker swarm unlock` starts it")
            elif self._member.store.has_raft() or self._member.other_managers:
                await self._member.resume_manager()
            else:
                self._member.error = self._member.proxy.refusal = STATE_LOST
                log.error(STATE_LOST)
        else:
            self._member.proxy.refusal = NOT_A_MANAGER
            self._member.store.forget_raft()  # a demotion may have broken off
        await self._member.start_agent()

    async def run(self) -> None:
        """Renew the certificate in time, and when the node's role changes. Runs until cancelled."""
        await race(self._renewal.run(), self._clock_check.run())

    async def follow_address(self) -> None:
        """Follow a renumbered interface, and report a missing address, until cancelled."""
        await self._moving.follow()

    async def guard_identity(self) -> None:
        """Keep this machine out of the cluster if it turns out to be a clone, until cancelled."""
        await self._clones.run()

    async def stop(self) -> None:
        """End the manager process and the agent; containers run on."""
        await cancel_and_wait(*self._under_way)
        await self._member.agents.stop()
        await self._member.manager.stop()
        await self._member.proxy.detach()

    # --- the API's verbs ----------------------------------------------------------------------------------

    async def init(self, request: InitRequest) -> str:
        """Create a cluster, and return this node's id."""
        async with self._member.lock:
            if request.force_new_cluster and self._member.membership is not None:  # a fresh node founds one
                node_id = await self._recovery.force_new_cluster(request)
                self._clones.confirm()
                await self._moving.note()
                await self._member.agents.connected(READY_TIMEOUT)
                return node_id
            self._must_be_outside()
            request.check()
            self._begin()
            node_id = new_id(self._rng)
            listen, advertise, data_path, local = await addresses(request, self.usual_address)
            membership = Membership(
                node_id=node_id,
                cluster_id="",
                role=Role.MANAGER,
                listen_address=listen,
                advertise_address=advertise,
                data_path_address=data_path,
                advertise_local=local,
                data_path_port=request.data_path_port or DATA_PATH_PORT,
                managers=(ManagerAddress(node_id, advertise),),
            )
            self._member.membership = membership
            if request.autolock:
                self._member.store.locks = (Lock(new_key(self._rng)),)
            try:
                founding = request.founding(data_path, await self._member.agents.subnets())
                await self._member.start_manager(("--init", "-"), founding)
                self._member.files.take_certificates()
                cluster_id = self._member.store.identity().peer.cluster_id
                self._member.membership = replace(membership, cluster_id=cluster_id)
                self._member.store.save(self._member.membership)
                await self._moving.note()
                await self._member.start_agent()
                await self._member.agents.connected(READY_TIMEOUT)
            except BaseException:
                await self._member.undo()
                raise
            self._member.has_certificate()
            log.info("cluster founded", extra={"node": node_id, "cluster": cluster_id})
            return node_id

    async def join(self, request: JoinRequest) -> None:
        """Join a cluster, or come back to it after the certificate expired or the managers moved."""
        async with self._member.lock:
            if self._member.membership is not None and self._renewal.why_expired():
                await self._come_back(self._member.membership, request)
                return
            if await follow_managers(self._member, request, self._clock):
                return
            self._must_be_outside()
            self._begin()
            self._pending = "pending"
            try:
                await self._join(request)
            except BaseException:
                await self._member.undo()
                raise
            finally:
                self._pending = ""

    async def _come_back(self, membership: Membership, request: JoinRequest) -> None:
        """Get another certificate as the node that this one is; its tasks and its role stay."""
        if self._member.store.locked:
            raise Unavailable(LOCKED)
        joined = await join(
            request.remote_addrs,
            request.join_token,
            clock=self._clock,
            address=membership.address,
            data_path_address=membership.data_path_address,
            former=self._member.store.identity(),
        )
        await self._renewal.take(membership, joined.identity, joined.answer)
        self._member.agents.reconnect(joined.answer.managers)  # they may have moved meanwhile
        log.info("came back to the cluster with another certificate", extra={"node": membership.node_id})

    async def _join(self, request: JoinRequest) -> None:
        listen, advertise, data_path, local = await addresses(request, self.usual_address)
        joined = await join(
            request.remote_addrs,
            request.join_token,
            clock=self._clock,
            address=advertise.rpartition(":")[0],
            data_path_address=data_path,
            availability=request.wanted_availability,
        )
        answer = joined.answer
        self._member.store.save_identity(joined.identity, (lock_in(answer),))
        self._member.membership = Membership(
            node_id=answer.node_id,
            cluster_id=answer.cluster_id,
            role=answer.role,
            listen_address=listen,
            advertise_address=advertise,
            data_path_address=data_path,
            advertise_local=local,
            data_path_port=answer.data_path_port,
            managers=answer.managers,
        )
        if answer.role is Role.MANAGER:
            await self._member.start_manager()
        else:
            await self._member.proxy.detach(NOT_A_MANAGER)
        self._member.store.save(self._member.membership)
        await self._moving.note()
        await self._member.start_agent()
        await self._member.agents.connected(READY_TIMEOUT)
        self._member.has_certificate()
        log.info("joined the cluster", extra={"node": answer.node_id, "role": answer.role.value})

    async def check_restore(self, request: RestoreRequest) -> None:
        """Raise ShoalError if a restored manager could not use the request's addresses."""
        self._clones.check()
        await self._recovery.usable_addresses(request)

    async def restore(
        self, request: RestoreRequest, file: Path, prepare: Prepare | None = None
    ) -> Membership:
        """Become the only manager of the cluster in that backup, and wait until this node is ready."""
        self._clones.check()
        try:
            membership = await self._recovery.restore(request, file, prepare)
        finally:  # the node may be restored although its manager does not start
            async with self._member.lock:
                await self._moving.note()
        await self._member.agents.connected(RESTORE_READY_TIMEOUT)
        return membership

    async def unlock(self, text: str) -> None:
        """Start a manager that autolock keeps from starting. Raises InvalidUnlockKey, InvalidArgument."""
        async with self._member.lock:
            if self._member.refused is not None and self._member.store.locked:
                self._member.store.unlock(parse_unlock_key(text))  # it needs its key to report itself
            self._clones.check()
            if self._member.membership is None:
                raise NoManagerHere(NOT_IN_SWARM)
            if self._member.membership.role is not Role.MANAGER:
                raise NoManagerHere(NOT_A_MANAGER)
            if not self._member.store.locked:
                raise Conflict("swarm is not locked")
            self._member.store.unlock(parse_unlock_key(text))
            await self._member.resume_manager()
            self._member.agents.reconnect()
            log.info("unlocked")
            if self._member.manager.error:
                raise Unavailable(f"swarm component could not be started: {self._member.manager.error}")

    async def reclaim(self) -> None:
        """Let a refused clone replace the node's other machine. Raises Conflict while that one runs."""
        await self._to_the_end(self._reclaim())

    async def _reclaim(self) -> None:
        async with self._member.lock:
            await self._resume(await self._clones.reclaim())
            self._member.has_certificate()
            await self._member.agents.connected(READY_TIMEOUT)

    async def leave(self, force: bool) -> list[str]:
        """Leave the cluster: tasks end, certificates and state go. Return warnings for the user."""
        return await self._to_the_end(self._leave(force))

    async def _to_the_end(self, change: Coroutine[None, None, T]) -> T:
        task = asyncio.create_task(change)  # it goes on when its client goes away
        self._under_way.add(task)
        task.add_done_callback(self._finished)
        return await asyncio.shield(task)

    async def _leave(self, force: bool) -> list[str]:
        async with self._member.lock:
            if self._member.refused is not None:  # it tells nobody: the node lives on at the other machine
                await self._clones.check_leaving(self._member.refused, force=force)
                warnings = await self._member.agents.retire_data()
                await self._member.undo()
                return warnings
            if self._member.membership is None:
                raise Unavailable("This node is not part of a swarm.")
            if self._member.store.locked and not force:
                raise Unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this "
                    "message."
                )
            if self._member.membership.role is Role.MANAGER:
                await self._give_up_managing(force)
            await self._member.undo()
            return []

    async def _give_up_managing(self, force: bool) -> None:
        try:
            answer = await self._member.proxy.call("POST", f"/internal/leave?force={int(force)}")
        except Unavailable as error:
            if not force:
                raise Unavailable(f"{error}; or use --force to leave anyway") from error
            log.warning("left without telling the other managers", extra={"reason": str(error)})
        else:
            if answer.get("Warning"):
                log.warning(
                    "left the cluster with an incomplete cleanup", extra={"reason": answer["Warning"]}
                )

    def _finished(self, task: "asyncio.Task[Any]") -> None:
        self._under_way.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.info("a change of this node's membership failed", extra={"reason": str(error)})

    @property
    def state(self) -> NodeState:
        """Return a snapshot of the node's state in its cluster."""
        failure = self._member.error or self._member.manager.error
        time_fault = self._clock_check.finding or self._renewal.expired
        silence = time_fault or self._member.agents.error
        locked, exit_reason = self._member.store.locked, self._member.manager.exit_reason
        refused = self._member.refused is not None
        membership = self._member.membership
        missing = self._member.agents.missing_addresses if membership is not None else ()
        return NodeState(
            membership, self._pending, locked, failure, silence, exit_reason, refused, time_fault, missing
        )

    @property
    def membership(self) -> Membership | None:
        """Return this node's membership, if it is in a cluster."""
        return self._member.membership

    @property
    def data_root(self) -> Path:
        """Return the directory where shoald keeps its data."""
        return self._member.store.root.parent

    @property
    def ping_state(self) -> str:
        """Return the Swarm header of /_ping."""
        return self.state.ping

    @property
    def manager_pid(self) -> int | None:
        """Return the id of the manager process, if one runs."""
        return self._member.manager.pid

    # --- parts --------------------------------------------------------------------------------------------

    def _begin(self) -> None:
        """Forget what an interrupted attempt left, and why an earlier membership ended."""
        self._member.error = ""
        self._member.store.forget()

    def _must_be_outside(self) -> None:
        self._clones.check()
        if self._member.membership is not None:
            raise Unavailable(ALREADY)
