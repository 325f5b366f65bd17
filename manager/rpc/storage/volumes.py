"""Tells nodes where their tasks' cluster volumes are, and what the CSI driver needs.

Any manager answers from its own state. If it knows the task, what it knows of the volume holds while the task
uses it: a volume is not taken from a node while a task there has it.
"""

from collections.abc import Callable

from aiohttp import web

from cluster.api.request import body
from cluster.errors import ShoalError
from cluster.objects import PublishState, Task, Volume
from cluster.protocol.csi import Attachment, AttachmentRequest
from cluster.seams import MILLISECOND, SECOND
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.app import Handler
from manager.csi.decide import secrets_of, using
from manager.store import View

TIMEOUT = 5 * SECOND
_POLL = 20 * MILLISECOND


def routes(app: web.Application, own_node: Callable[[Handler], Handler]) -> None:
    """Add the handler, for nodes."""
    app.router.add_post("/volumes/{node_id}", own_node(attachment))


async def attachment(request: web.Request) -> web.Response:
    """Return a volume's attachment, waiting a while for it to be published (POST /volumes/{node_id})."""
    access, node_id = request.app[ACCESS], request.match_info["node_id"]
    wanted = await body(request, AttachmentRequest)
    deadline = access.clock.monotonic() + TIMEOUT
    while True:
        attached = attachment_of(access.store.view(), node_id, wanted)
        if attached.ready or access.clock.monotonic() >= deadline:
            return answer(attached)
        await access.clock.sleep(_POLL)


def attachment_of(view: View, node_id: str, wanted: AttachmentRequest) -> Attachment:
    """Return a volume's current attachment. Nodes learn only of their own tasks' volumes."""
    task, volume = view.get(Task, wanted.task_id), view.get(Volume, wanted.volume_id)
    if (
        task is None
        or task.node_id != node_id
        or not using(task)
        or wanted.volume_id not in {each.volume_id for each in task.volumes}
    ):
        return Attachment()  # this manager does not know of it yet, or the node not of its end
    if volume is None or volume.info is None:
        return Attachment(error=f"volume {wanted.volume_id} was removed")
    place = volume.on(node_id)
    if place is None:
        stuck = next((each for each in volume.publications if each.error), None)
        return Attachment(error=f"it does not get off node {stuck.node_id}: {stuck.error}" if stuck else "")
    if place.state is not PublishState.PUBLISHED:
        return Attachment(error=place.error)
    try:
        secrets = secrets_of(view, volume)
    except ShoalError as error:
        return Attachment(error=str(error))
    return Attachment(
        ready=True,
        id=volume.id,
        spec=volume.spec,
        volume_id=volume.info.volume_id,
        context=volume.info.context,
        publish_context=place.context,
        secrets=secrets,
    )
