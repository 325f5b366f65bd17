"""A worker that has lost its managers learns their new address from `swarm join`, and stays the same node.

It needs no token: its own root authenticates the manager, and its certificate the worker.
"""

import logging

from msgspec.structs import replace

from cluster.errors import ShoalError, Unavailable
from cluster.pki.identity import ca_digest, parse_join_token
from cluster.seams import SECOND, Clock
from cluster.states import Role
from shoal.daemon.swarm.join import renew, with_port
from shoal.daemon.swarm.member import Member
from shoal.daemon.swarm.requests import JoinRequest

log = logging.getLogger("shoal.daemon.swarm")

SESSION_TIMEOUT = 15 * SECOND
"""The agent's search at the old address has to end first."""


async def follow_managers(member: Member, request: JoinRequest, clock: Clock) -> bool:
    """Connect a worker to its cluster's managers at a new address. Raises Unavailable.

    Return False, with nothing changed, unless this is a worker that has lost its managers, and the request
    leads to an address of theirs that it does not know.
    """
    membership = member.membership
    if membership is None or membership.role is not Role.WORKER or member.agents.hears_manager:
        return False
    known = {each.address for each in membership.managers}
    remotes = [each for each in map(with_port, request.remote_addrs) if each not in known]
    identity = member.store.identity()
    if not remotes or (request.join_token and not _is_for(request.join_token, identity.root_ca)):
        return False
    try:
        # The managers list themselves in this answer. The node keeps its present certificate.
        _, answer = await renew(identity, remotes, clock=clock)
    except ShoalError as error:
        raise Unavailable(
            f"This node is already part of a swarm, and no manager of that swarm accepts it there ({error}). "
            'Check the address, or use "docker swarm leave" to leave this swarm and join another one.'
        ) from error
    advertised = [each.address for each in answer.managers]
    if known.issuperset(advertised):
        raise Unavailable(
            f"This node is already part of a swarm, whose managers still advertise {', '.join(advertised)}. "
            "If a manager's address has changed, restart its shoald with the new --advertise-addr first."
        )
    left = tuple(sorted(known.union(membership.left_managers).difference(advertised)))
    followed = replace(membership, managers=answer.managers, left_managers=left)
    member.store.save(followed)
    member.membership = followed
    member.agents.follow(followed)
    log.info("the managers have another address", extra={"was": sorted(known), "is": advertised})
    await member.agents.connected(SESSION_TIMEOUT)
    if not member.agents.has_session:
        raise Unavailable(
            f"this node now looks for its managers at {', '.join(advertised)}, and keeps trying, but has no "
            f"session yet: {member.agents.error}"
        )
    return True


def _is_for(token: str, root_ca: bytes) -> bool:
    try:
        return parse_join_token(token).digest == ca_digest(root_ca)
    except ShoalError:
        return False
