"""Services, tasks and nodes with a volume that follows its task, short to write."""

from msgspec.structs import replace

from cluster.objects import (
    EngineDescription,
    Node,
    NodeDescription,
    NodeStatus,
    Task,
    TaskStatus,
)
from cluster.spec import (
    ContainerSpec,
    DriverConfig,
    Mount,
    ReplicatedMode,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    VolumeOptions,
)
from cluster.states import NodeState, TaskState
from cluster.volumes.replicated import DRIVER


def mount(source: str = "data", **options: str) -> Mount:
    driver = DriverConfig(name=DRIVER, options=options or None)
    return Mount(
        type="volume", source=source, target="/data", volume_options=VolumeOptions(driver_config=driver)
    )


def service(source: str = "data", replicas: int = 1, image: str = "v1", **options: str) -> ServiceSpec:
    container = ContainerSpec(image=image, mounts=[mount(source, **options)])
    return ServiceSpec(
        name="db",
        mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        task_template=TaskSpec(container_spec=container, restart_policy=RestartPolicy(delay=0)),
    )


def node(name: str, state: NodeState = NodeState.READY) -> Node:
    engine = EngineDescription(plugins=(("Volume", "local"), ("Volume", DRIVER)))
    description = NodeDescription(hostname=name, engine=engine)
    return Node(id=name, description=description, status=NodeStatus(state=state))


def task(id: str, node_id: str, source: str = "data", slot: int = 1) -> Task:
    return Task(
        id=id,
        service_id="db",
        service_name="db",
        slot=slot,
        node_id=node_id,
        spec=service(source).task_template,
        status=TaskStatus(state=TaskState.READY),
        desired_state=TaskState.RUNNING,
    )


def ended(task: Task) -> Task:
    return replace(task, status=TaskStatus(state=TaskState.SHUTDOWN), desired_state=TaskState.SHUTDOWN)
