"""Recovers a cluster on one node: from the survivor of a lost quorum, or from a backup."""

import asyncio
import logging
import shutil
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.api.restore import IN_A_CLUSTER, RestoreRequest
from cluster.errors import Conflict, InvalidArgument, ShoalError
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import Clock, Random
from cluster.spec import ClusterSpec
from cluster.states import Role
from cluster.values.ports import host_and_port
from manager.keys.locks import lock_of
from shoal.daemon.manager.process import ManagerFailed
from shoal.daemon.manager.proxy import NoManagerHere
from shoal.daemon.restore_log import logged_restore
from shoal.daemon.swarm.addressing import moved
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.requests import Addresses, InitRequest, addresses, listening
from shoal.daemon.swarm.restore import Prepare, check_listening, stage, verified
from shoal.daemon.swarm.system_addresses import own_addresses, resolve

log = logging.getLogger("shoal.daemon.swarm.recovery")

NO_STATE = (
    "--force-new-cluster needs the state of an earlier cluster on this node, as a manager has it: run it on "
    'a manager that survived, or restore a backup with "shoal restore managers"'
)
NOTHING_LOST = (
    "this manager works with the others, so no quorum is lost, and a forced new cluster would be a second "
    "one beside theirs: to have fewer managers, demote them (docker node demote); to go on alone, stop the "
    "others first"
)
ANSWER_WITHIN_SECONDS = 5.0
RESTARTING = "the manager of this node starts again, for a new cluster: try again in a moment"


class Recovery:
    """Makes a member the only manager of its cluster, or of a restored one."""

    def __init__(self, member: Member, clock: Clock, rng: Random) -> None:
        self._member = member
        self._clock = clock
        self._rng = rng

    async def force_new_cluster(self, request: InitRequest) -> str:
        """Continue as the only manager with the local state, and return this node's id. Tasks and workers
        stay.

        Raft does it in one durable step. What shoald notes besides is for its own next start, and is fixed
        by the manager when it is missing.
        """
        membership = self._member.membership
        if membership is None or membership.role is not Role.MANAGER or not self._member.store.has_raft():
            raise InvalidArgument(NO_STATE)
        if self._member.store.locked and not self._member.proxy.attached:
            raise NoManagerHere(self._member.proxy.refusal)
        request.check()
        await self._must_be_alone()
        forced = await asyncio.to_thread(_alone, membership, request)
        await self._member.stop_manager(RESTARTING)
        self._member.membership = forced
        try:
            await self._member.start_manager(("--force-new-cluster",))
        except ManagerFailed:
            self._member.membership = membership
            await self._member.resume_manager()
            raise
        self._member.store.save(forced)
        place = membership.advertise_address, membership.data_path_address
        if (forced.advertise_address, forced.data_path_address) != place:
            await self._member.restart_agent()
        else:
            self._member.agents.reconnect()
        log.warning("a new cluster was forced on this node", extra={"node": forced.node_id})
        if request.changes is not None:
            await self._change(request.changes)
        return forced.node_id

    async def _change(self, settings: ClusterSpec) -> None:
        """The cluster's settings, as `docker swarm update` does."""
        version = (await self._member.proxy.call("GET", "/swarm"))["Version"]["Index"]
        await self._member.proxy.call(
            "POST", f"/swarm/update?version={version}", msgspec.to_builtins(settings)
        )

    async def _must_be_alone(self) -> None:
        """Refuse where nothing is lost: the others would go on, and there would be two clusters."""
        try:
            seen = await self._member.proxy.call("GET", "/internal/info", timeout=ANSWER_WITHIN_SECONDS)
        except ShoalError as error:
            log.info("the manager here says nothing", extra={"reason": str(error)})
            return
        if not seen.get("Error") and seen.get("Managers", 0) > 1:
            raise Conflict(NOTHING_LOST)

    async def usable_addresses(self, request: RestoreRequest) -> Addresses:
        """Return the addresses of a restored manager. Raises ShoalError if it could not listen there."""
        init = InitRequest(
            listen_addr=request.listen_addr,
            advertise_addr=request.advertise_addr,
            data_path_addr=request.data_path_addr,
        )
        where, present = await addresses(init), self._member.membership
        check_listening(where.listen, present.listen_address if present else "")
        return where

    async def restore(
        self, request: RestoreRequest, file: Path, prepare: Prepare | None = None
    ) -> Membership:
        """Become the only manager of the cluster in that backup. Nothing changes unless all of it is sound.

        Raises Conflict when the node is in a cluster and may not leave it; Unauthorized, DamagedBackup.
        """
        async with self._member.lock, logged_restore("managers"):
            if self._member.membership is not None and not request.force:
                raise Conflict(IN_A_CLUSTER)
            contents = await asyncio.to_thread(verified, file, request.passphrase)
            if prepare is not None:
                contents = await asyncio.to_thread(prepare, contents)
            where = await self.usable_addresses(request)
            root = self._member.store.restored
            try:
                membership = await asyncio.to_thread(stage, contents, where, root, self._clock, self._rng)
                if self._member.membership is not None:
                    await self._member.undo()
                self._member.store.take_restored()
            finally:
                shutil.rmtree(root, ignore_errors=True)
            self._member.store.locks = (lock_of(contents.cluster),)
            self._member.membership = membership
            try:
                await self._member.start_manager()
            except ManagerFailed:  # the state is there: keep trying, and say why it does not run
                await self._member.resume_manager()
                raise
            finally:
                await self._member.start_agent()
            log.warning(
                "the cluster was restored from a backup",
                extra={"node": membership.node_id, "index": contents.head.index},
            )
            return membership


def _alone(membership: Membership, request: InitRequest) -> Membership:
    """The membership of a cluster of this node, at its present address unless another is given."""
    listen = listening(request.listen_addr) if request.listen_addr else membership.listen_address
    advertise = membership.advertise_address
    if request.advertise_addr:
        host, port = host_and_port(request.advertise_addr)
        advertise = f"{resolve(host, '--advertise-addr')}:{port or host_and_port(advertise)[1]}"
    given = host_and_port(request.data_path_addr)[0]
    data_path = resolve(given, "--data-path-addr") if given else ""
    local = host_and_port(advertise)[0] in own_addresses()
    alone = replace(membership, listen_address=listen, managers=(ManagerAddress(membership.node_id, ""),))
    return moved(alone, advertise, advertise_local=local, data_path=data_path)
