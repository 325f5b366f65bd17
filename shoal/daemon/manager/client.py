"""Sends a node's own requests to whichever of the cluster's managers answers."""

from collections.abc import Callable
from typing import TypeVar

import msgspec

from cluster.errors import Unavailable
from cluster.protocol.membership import Membership
from manager.rpc.join import posting
from shoal.daemon.manager.proxy import remote_error
from shoal.daemon.membership import MembershipStore

T = TypeVar("T")


class Managers:
    """This client uses the managers' cluster port with the node's certificate."""

    def __init__(self, store: MembershipStore, membership: Callable[[], Membership | None]) -> None:
        self._store = store
        self._membership = membership
        self._answers = ""  # the manager that answered last

    async def ask(self, part: str, path: str, request: msgspec.Struct, kind: type[T]) -> T:
        """Send POST /PART/{this node}PATH to each manager until one answers. Raises RemoteError,
        Unavailable."""
        membership = self._membership()
        if membership is None:
            raise Unavailable("this node is in no cluster")
        reason, answered = "no manager is known", ""
        content = msgspec.json.encode(request)
        try:
            identity = self._store.identity()
        except FileNotFoundError as error:
            raise Unavailable("this node is joining its cluster, or leaving it") from error
        async with posting(identity) as post:
            for manager in sorted(membership.managers, key=lambda each: each.address != self._answers):
                try:
                    answer = await post(manager.address, f"/{part}/{membership.node_id}{path}", content)
                except (OSError, TimeoutError) as error:
                    reason = f"{manager.address}: {str(error) or type(error).__name__}"
                    continue
                if answer.status < 400:
                    self._answers = manager.address
                    return msgspec.json.decode(answer.text, type=kind)
                refusal = remote_error(answer.status, answer.text, answer.error_code)
                self._answers = manager.address
                if answer.status < 500 and not answer.not_done:
                    raise refusal
                answered = str(refusal)
        raise Unavailable(answered or f"no manager could be asked: {reason}")
