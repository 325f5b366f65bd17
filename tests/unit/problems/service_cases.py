"""These cases cause and cure the problems of services, jobs, releases, routes and quotas."""

import base64
from datetime import timedelta

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Endpoint, Secret, Service, TakenPort, Task
from cluster.objects.deployment import DeploymentStatus, StepState
from cluster.objects.service import JobProblem, JobStatus, UpdateStatus
from cluster.protocol.usage import RequestUsage
from cluster.spec import EndpointSpec, PortConfig, ReplicatedJobMode, SecretSpec, ServiceMode
from cluster.states import TaskReason, TaskState, UpdateState
from manager.dispatcher.queries.answers import Answers, Count
from manager.problems.services import SETBACK_SHOWN
from tests.support.certificates import certificate
from tests.unit.problems.cluster_cases import ROUTE
from tests.unit.problems.scene import DAY, SECOND, STEP, Cases

CASES = case = Cases()
PORT = PortConfig(protocol="tcp", target_port=80, published_port=8080)
SHOWN = SETBACK_SHOWN // SECOND - STEP


def reported(kind, state, **status):
    """Add the case in which web's task has this status for a while."""

    @case(kind, "web runs again: 1 of 1 running")
    async def _(scene):
        await scene.status(state, **status)
        yield
        await scene.status()


reported("service-out-of-memory", TaskState.FAILED, reason=TaskReason.OUT_OF_MEMORY)
reported("service-no-image", TaskState.REJECTED, reason=TaskReason.NO_IMAGE, error="No such image: web")
reported("service-rejected", TaskState.REJECTED, error="a path is missing")
reported("service-unhealthy", TaskState.RUNNING, healthy=False)
reported("service-crashes", TaskState.FAILED, error="task: non-zero exit (1)")
reported("service-unplaced", TaskState.PENDING, error="no suitable node")
reported("service-not-ready", TaskState.RUNNING, ready=False)


@case("service-stopped", "web runs again")
async def _(scene):
    await scene.status(TaskState.COMPLETE)
    await scene.change(Task, "t1", desired_state=TaskState.SHUTDOWN, not_replaced=True)
    yield
    await scene.status()


@case("service-waits-for-node", "web runs again")
async def _(scene):
    """The node's own absence is planned, as it has left."""
    scene.observations["left"] = {"n1"}
    await scene.lose("n1")
    yield
    await scene.bring_back("n1")


async def make_job(scene, state, **status):
    await scene.respecify(
        mode=ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=1, total_completions=1))
    )
    await scene.change(
        Service, "web", job_status=JobStatus(job_iteration=1, last_execution=scene.now, **status)
    )
    await scene.change(Task, "t1", job_iteration=1)
    await scene.status(state, error="task: non-zero exit (1)" * (state is TaskState.FAILED))


@case("job-failed", "web has run successfully")
async def _(scene):
    await make_job(scene, TaskState.FAILED)
    yield
    await make_job(scene, TaskState.COMPLETE)


@case("job-missed", "web has run successfully")
async def _(scene):
    await make_job(
        scene, TaskState.COMPLETE, missed=JobProblem(at=scene.now + 1, cause="there was no leader")
    )
    yield
    await make_job(scene, TaskState.COMPLETE)


@case("update-paused", "no longer paused")
async def _(scene):
    await scene.change(Service, "web", update_status=UpdateStatus(state=UpdateState.PAUSED))
    yield
    await scene.change(Service, "web", update_status=UpdateStatus(state=UpdateState.COMPLETED))


@case("update-rolled-back", "without the update that failed", SHOWN)
async def _(scene):
    status = UpdateStatus(state=UpdateState.ROLLBACK_COMPLETED, completed_at=scene.now, cause="a task failed")
    await scene.change(Service, "web", update_status=status)
    yield


async def release(scene, number, status, state=StepState.APPLIED):
    id = f"release{number}"
    await scene.api.put(
        Deployment(id=id, stack="shop", number=number, status=status, ended_at=scene.now),
        DeploymentStep(
            id=f"step{number}",
            deployment_id=id,
            stack="shop",
            name="web",
            object_id="web",
            state=state,
            since=scene.now,
        ),
    )


@case("deployment-failed", "in which the failed deployment left it", SHOWN)
async def _(scene):
    await release(scene, 1, DeploymentStatus.ROLLED_BACK, StepState.UNDONE)
    yield


@case("release-crashes", "Release 2 of stack shop is deployed", 540)
async def _(scene):
    """A task that has crashed counts for 10 minutes, although its successor runs."""
    await release(scene, 1, DeploymentStatus.CRASHING)
    task = scene.get(Task, "t1")
    await scene.status(TaskState.FAILED, error="task: non-zero exit (1)")
    await scene.change(Task, "t1", desired_state=TaskState.SHUTDOWN)
    await scene.api.put(replace(task, id="t2"))
    yield
    await release(scene, 2, DeploymentStatus.DEPLOYED)


@case("release-failed", "Release 2 of stack shop is deployed")
async def _(scene):
    """The task runs, and listens only on a loopback address."""
    await scene.respecify(endpoint_spec=EndpointSpec(ports=[PORT]))
    await scene.status(loopback=(80,))
    await release(scene, 1, DeploymentStatus.FAILED, StepState.FAILED)
    yield
    await scene.status(listening=(80,))
    await release(scene, 2, DeploymentStatus.DEPLOYED)


@case("route-errors", "no longer hang or mostly")
async def _(scene):
    await release(scene, 1, DeploymentStatus.DEPLOYED)
    await release(scene, 2, DeploymentStatus.DEPLOYED)
    scene.observations["answers"] = {"web": Answers((Count(scene.now, scene.now + 1, RequestUsage(9, 8)),))}
    yield
    scene.observations["answers"] = {"web": Answers((Count(scene.now, scene.now + 1, RequestUsage(30, 8)),))}


@case("job-undone", "no longer waits to run")
async def _(scene):
    await scene.respecify(mode=ServiceMode(replicated_job=ReplicatedJobMode()))
    await scene.change(Task, "t1", job_iteration=0)
    await scene.status(TaskState.COMPLETE)
    await scene.change(Service, "web", job_status=JobStatus(undone_by="b1"))
    yield
    await scene.change(Service, "web", job_status=JobStatus())


@case("port-taken", "no longer in use by another program")
async def _(scene):
    await scene.change(Service, "web", endpoint=Endpoint(ports=(PORT,)))
    await scene.describe("n2", taken_ports=(TakenPort(protocol="tcp", port=8080, holder="nginx"),))
    yield
    await scene.describe("n2", taken_ports=())


@case("route-fails", "no longer fail")
async def _(scene):
    await scene.describe("n2", http_port=80, http_refused=(("web", 80),))
    await scene.respecify(ROUTE)
    yield
    await scene.describe("n2", http_refused=())


async def serve_https(scene, tls):
    await scene.describe("n2", http_port=80, https_port=443)
    await scene.respecify(ROUTE | {"shoal.http.tls": tls})


async def store_certificate(scene, name, days_old):
    """Store a certificate that is good for 90 days."""
    pem = certificate("shop.example", scene.now - days_old * DAY, timedelta(days=90))
    if scene.view.get(Secret, "pem") is not None:
        await scene.remove(Secret, "pem")
    await scene.api.put(
        Secret(id="pem", spec=SecretSpec(name=name, data=base64.b64encode(pem.encode()).decode()))
    )


@case("certificate-missing", "no longer waits for a certificate")
async def _(scene):
    await serve_https(scene, "acme")
    yield
    await store_certificate(scene, "acme.shop.example", 1)


@case("https-certificate", "is now valid, and expires in")
async def _(scene):
    await store_certificate(scene, "bought", 80)
    await serve_https(scene, "bought")
    yield
    await store_certificate(scene, "bought", 1)


@case("over-quota", "no longer over a quota")
async def _(scene):
    await scene.api.ok("POST", "/shoal/quotas/shop", {"Bounds": {"Tasks": 0}})
    yield
    await scene.api.ok("POST", "/shoal/quotas/shop", {"Bounds": {"Tasks": 1}})
