"""Implements the steps that pull new images onto the nodes before a deployment changes anything else.

A node is asked to pull by a *pull task*, which fetches the image, starts no container, and stays in the state
`ready` until the deployment ends. So pulls follow the same rules as other tasks, disk cleanup spares the
image, and the scheduler knows which nodes have it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.ids import new_id
from cluster.objects import Deployment, DeploymentStep, Node, Service, Task, TaskStatus
from cluster.objects.deployment import Stage, StepAction, StepKind, StepState
from cluster.spec import ContainerSpec, Placement, ServiceSpec, TaskSpec
from cluster.states import Availability, NodeState, TaskState
from cluster.values.cluster_images import short
from cluster.values.logins import bound
from cluster.values.stack_label import STACK
from cluster.volumes.local_data import started
from manager.admission.revisions import with_credential
from manager.constraint import expression
from manager.controller.plan import Change
from manager.deployments.context import DONE, Context, Standing
from manager.deployments.members import runs_once
from manager.scheduler.filters import runs
from manager.store import Transaction, View
from manager.task_versions import same_version

_MAX_REFUSALS = 10
"""No more spare nodes are asked for an image once this many have failed to get it.

A spare node is one that does not run the service. Several are tried, as an image may be loaded on only some
nodes.
"""
_MAX_NAMED = 5


def drafts(view: View, context: Context, steps: Sequence[DeploymentStep]) -> list[DeploymentStep]:
    """Return a pull step for each image that the changed services in `steps` need and their nodes may lack.

    The list is empty if the deployment's policy does not pull images in advance.
    """
    deployment = context.deployment
    if not deployment.policy.pulls_first:
        return []
    users: dict[str, list[str]] = {}
    for step in steps:
        if step.service is not None and step.changed:
            for image in sorted(_images(step.service) - _images_in_place(view, step)):
                users.setdefault(image, []).append(step.id)
    return [
        DeploymentStep(
            id=new_id(context.rng),
            deployment_id=deployment.id,
            stack=deployment.stack,
            object_kind=StepKind.IMAGE,
            name=short(image),
            action=StepAction.PULL,
            object_id=image,
            stage=Stage.PULL,
            gate=True,
            needed_by=tuple(ids),
        )
        for image, ids in users.items()
    ]


def _images_in_place(view: View, step: DeploymentStep) -> set[str]:
    """Return the images that need no pull for this step, because the service's nodes already have them.

    These are the service's previous images, since new tasks stay on the same nodes
    (`manager.orchestrator.restart.image_node`). The set is empty in three cases: the service is new; it is a
    job without a schedule, which may run anywhere; or its new placement excludes one of its current nodes.
    """
    if step.before is None or step.service is None or runs_once(step.service):
        return set()
    if not same_version(step.before.spec, step.service) or _placement(step.before.spec) != _placement(
        step.service
    ):
        present = {task.node_id for task in view.tasks_of_service(step.object_id) if task.running}
        nodes = filter(None, (view.get(Node, id) for id in present))
        if len(_eligible(nodes, step.service)) < len(present):
            return set()
    return _images(step.before.spec)


def _placement(spec: ServiceSpec) -> Placement:
    return spec.task_template.placement or Placement()


def _images(spec: ServiceSpec) -> set[str]:
    """Return the images that a service runs or mounts, except for names that contain a template."""
    mounted = (mount.source for mount in spec.task_template.mounts if mount.type == "image")
    return {name for name in (spec.task_template.image, *mounted) if name and "{{" not in name}


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Write nothing.

    Once the step counts as applied, the deployer creates its pull tasks through `requests`.
    """
    return []


class _Demand(NamedTuple):
    """The `nodes` that must pull an image for one service.

    `user` is the step of the service that uses the image. `refused` is a pull task whose failure means that
    the service cannot get the image, or None.
    """

    user: DeploymentStep
    nodes: list[Node]
    refused: Task | None


def _demands(view: View, step: DeploymentStep, pulls: dict[str, Task]) -> Iterator[_Demand]:
    """Yield, for each pending service that needs the step's image, the nodes that must pull the image.

    These are the nodes that run the service now. A node that may no longer run the service is replaced by
    another eligible node, and one node is chosen if the service runs nowhere. `pulls` has the step's pull
    tasks by node id.
    """
    refused = {id: task for id, task in pulls.items() if task.status.state is TaskState.REJECTED}
    over = {id for id, task in pulls.items() if task.status.state.terminal or task.desired_state.stops}
    for user in (view.get(DeploymentStep, id) for id in step.needed_by):
        if user is None or user.service is None or user.state is not StepState.PENDING:
            continue
        tasks = view.tasks_of_service(user.object_id)
        present = {t.node_id for t in tasks if not (t.desired_state.stops or t.status.state.terminal)} - {""}
        eligible = _eligible(view.all(Node), user.service)
        eligible = [node for node in eligible if node.id in user.new_folders] or eligible
        staying = [node for node in eligible if node.id in present]
        failed = [refused[node.id] for node in staying if node.id in refused]
        nodes = [node for node in staying if node.id not in over]
        others = [node for node in eligible if node.id not in present]
        denied = [refused[node.id] for node in others if node.id in refused]
        fresh = (n for n in others if n.id not in over and (n.id in pulls or len(denied) < _MAX_REFUSALS))
        lacking = max(1, len(present)) - len(nodes)
        ran_it = {task.node_id for task in tasks if started(task) and task.spec.image == step.object_id}
        ranked = sorted(fresh, key=lambda n: (n.id not in pulls, n.description.disk_full, n.id not in ran_it))
        nodes += ranked[:lacking]
        yield _Demand(user, nodes, next(iter(failed or ([] if nodes else denied)), None))


def _eligible(nodes: Iterable[Node], spec: ServiceSpec) -> list[Node]:
    """Return the nodes that may run the service.

    Nodes in the state `unknown` are included, because all nodes have that state just after a change of
    leader.
    """
    placement = _placement(spec)
    constraints = expression.parse(placement.constraints or ())
    return [
        node
        for node in nodes
        if node.status.state is not NodeState.DOWN
        and node.spec.availability is Availability.ACTIVE
        and not node.description.stopping
        and node.description.engine.version  # a node whose join broke off will never answer
        and expression.matches(constraints, node)
        and runs(node.description.platform, placement.platforms or ())
    ]


def _pulls(view: View, step: DeploymentStep) -> dict[str, Task]:
    return {task.node_id: task for task in view.pulls_for(step.id)}


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """Return the progress of a pull step: done, waiting for certain nodes, or failed with a node's error."""
    deployment = view.get(Deployment, step.deployment_id)
    if step.state is StepState.PENDING or deployment is None or not deployment.status.active:
        return DONE
    pulls, busy = _pulls(view, step), set[str]()
    have = {id for id, task in pulls.items() if task.status.state is TaskState.READY}
    for user, nodes, refused in _demands(view, step, pulls):
        if refused is not None:
            node = view.get(Node, refused.node_id)
            where = node.display_name if node else refused.node_id
            text = f"node {where} cannot pull the image of service {user.name}: {refused.status.error}"
            return Standing(Progress.FAILED, text)
        busy.update(node.display_name for node in nodes if node.id not in have)
    if not busy:
        return DONE
    more = f" and {len(busy) - _MAX_NAMED} more" if len(busy) > _MAX_NAMED else ""
    return Standing(Progress.RUNNING, f"is being pulled by {', '.join(sorted(busy)[:_MAX_NAMED])}{more}")


@dataclass(frozen=True)
class Ask(Change):
    """A change that creates the task which makes one node pull an image."""

    task: Task

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the node already has a pull task for this step."""
        return any(each.node_id == self.task.node_id for each in tx.pulls_for(self.task.pulls_for))

    def apply(self, tx: Transaction) -> None:
        """Create the pull task."""
        tx.create(self.task)

    def __str__(self) -> str:
        return f"pull {self.task.spec.image} on node {self.task.node_id}"


def requests(view: View, context: Context, step: DeploymentStep) -> Iterator[Ask]:
    """Yield one change for each node that needs the step's image and has no pull task for it yet.

    Each change creates that node's pull task.
    """
    pulls = _pulls(view, step)
    for user, nodes, _ in _demands(view, step, pulls):
        for node in nodes:
            if node.id not in pulls:
                pulls[node.id] = Task(
                    id=new_id(context.rng),
                    pulls_for=step.id,
                    service_name=user.name,
                    service_labels={STACK: step.stack},
                    node_id=node.id,
                    spec=TaskSpec(container_spec=ContainerSpec(image=step.object_id)),
                    registry_auth=_login(view, user),
                    desired_state=TaskState.READY,
                    status=TaskStatus(state=TaskState.ASSIGNED, timestamp=context.now),
                    created_because=f"release {context.deployment.number} needs its image on this node",
                )
                yield Ask(pulls[node.id])


def _login(view: View, user: DeploymentStep) -> str:
    """Return the registry login with which to pull a service's image.

    `user` is the step of that service. The login is the one that the service will have once the step is
    applied, restricted to its image's registry.
    """
    assert user.service is not None
    old = view.get(Service, user.object_id) or Service(id=user.object_id, spec=user.service)
    login = with_credential(replace(old, spec=user.service), old, user.registry_auth).login
    return bound(login, user.service.task_template.image)


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return False: a rollback leaves pulled images on the nodes, for disk cleanup to remove."""
    return False


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Do nothing: a pulled image stays on its nodes."""
