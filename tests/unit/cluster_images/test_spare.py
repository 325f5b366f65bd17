"""The managers say which images a node may remove to free disk space."""

import pytest

from cluster.objects import ClusterImage, Node, NodeStatus, Service
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from cluster.states import NodeState
from cluster.values.cluster_images import reference_of
from manager.images.needs import spare

ID, DIGEST = "sha256:" + "ab" * 32, "sha256:" + "cd" * 32
BUILT = reference_of("shop", "web", DIGEST)


class Objects:
    """As much of a view as `spare` reads."""

    def __init__(self, *objects):
        self.objects = objects

    def by_id(self, kind):
        return {each.id: each for each in self.objects if isinstance(each, kind)}

    def all(self, kind):
        return self.by_id(kind).values()

    def get(self, kind, id):
        return self.by_id(kind).get(id)

    def tasks_on_node(self, node_id):
        return ()


def spec(image):
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=ContainerSpec(image=image)))


@pytest.mark.parametrize(
    ("previous", "stays"),
    [
        *((name, True) for name in ("app", "docker.io/library/app:latest", f"app:1@{DIGEST}", ID, "abab")),
        *((name, False) for name in ("app:1", "other", f"app:latest@{ID}")),
    ],
)
def test_the_image_of_a_rollback_stays_however_it_is_written(previous, stays):
    view = Objects(Service(id="s", spec=spec("app:2"), previous_spec=spec(previous)))
    assert spare(view, "a", {ID: ("app:latest", f"app@{DIGEST}")}) == ([] if stays else [ID])


@pytest.mark.parametrize(
    ("holders", "stays"), [(("up",), False), (("a", "up"), True), (("down",), True), ((), True), (None, True)]
)
def test_a_cluster_image_goes_only_if_another_node_that_is_up_holds_it(holders, stays):
    nodes = Node(id="a"), Node(id="up"), Node(id="down", status=NodeStatus(state=NodeState.DOWN))
    images = [] if holders is None else [ClusterImage(id=BUILT, holders=holders)]
    assert spare(Objects(*nodes, *images), "a", {ID: (BUILT,)}) == ([] if stays else [ID])
