"""What a node hears when it asks for the volume of a task."""

from msgspec.structs import replace

from cluster.objects import Publication, PublishState, Volume
from cluster.protocol.csi import AttachmentRequest
from cluster.states import TaskState
from manager.rpc.storage.volumes import attachment_of
from manager.store import Transaction, View
from tests.unit.csi.world import node, task, volume

ASKED = AttachmentRequest("t", "v")


def view(*places: Publication, ended: bool = False, made: bool = True) -> View:
    """A task on node b with the volume v, which is at these places."""
    there: Volume = replace(volume("v", made=made), publications=places)
    running = task("t", "v", node_id="b", held="v")
    if ended:
        running = replace(running, status=replace(running.status, state=TaskState.FAILED))
    tx = Transaction(View.empty())
    for each in (node("a"), node("b"), there, running):
        tx.create(each)
    return tx.commit(1, 0)[0]


def test_it_is_told_once_it_is_there() -> None:
    published = Publication(node_id="b", state=PublishState.PUBLISHED, context={"device": "x"})
    found = attachment_of(view(published), "b", ASKED)
    assert (found.ready, found.volume_id, found.publish_context) == (True, "vol-v", {"device": "x"})


def test_nobody_else_is_told() -> None:
    published = Publication(node_id="b", state=PublishState.PUBLISHED)
    assert not attachment_of(view(published), "a", ASKED).ready
    assert not attachment_of(view(published), "b", AttachmentRequest("t", "other")).ready
    assert not attachment_of(view(published), "b", AttachmentRequest("other", "v")).ready
    assert not attachment_of(view(published, ended=True), "b", ASKED).ready


def test_it_says_what_it_waits_for() -> None:
    assert attachment_of(view(), "b", ASKED).error == ""
    assert attachment_of(view(Publication(node_id="b", error="no room")), "b", ASKED).error == "no room"
    stuck = Publication(node_id="a", state=PublishState.LEAVING_NODE, error="busy")
    assert attachment_of(view(stuck), "b", ASKED).error == "it does not get off node a: busy"
    assert "was removed" in attachment_of(view(made=False), "b", ASKED).error
