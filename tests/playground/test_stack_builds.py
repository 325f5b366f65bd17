"""The builds of `shoal deploy`: what travels, which digest results, and what a team's build may do."""

import base64
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.api.deployments import Release, WantedService, WantedStack
from cluster.errors import ShoalError
from cluster.spec import ContainerSpec, ServiceSpec, TaskSpec
from shoal.client.engine.requests import Engine
from shoal.client.stacks import deployments
from shoal.compose.builds import Build
from shoal.deploy.building import build_images
from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.images import build_image
from tests.support.registries import LOCKED, OPEN, PASSWORD, USER, push, start
from tests.support.remains import build_cgroups
from tests.support.shapes import shape
from worker.images.oci.config import ImageConfig

pytestmark = pytest.mark.playground


@pytest.fixture(scope="module")
def cluster(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """Cluster images can't be removed, so these tests keep off the cluster that other modules share."""
    with playground(**shape(hosts=3, managers=2, calm=True), insecure_registries=(OPEN, LOCKED)) as own:
        own.load(archive)
        start(own.playground)
        yield own


def engine_of(cluster: Cluster, host: str = "host1", token: str = "") -> Engine:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return Engine(cluster.playground.host(host).docker_host, headers=headers)


def built(engine: Engine, stack: str, folder: Path, steps: str, **more: Any) -> tuple[str, str]:
    """The image's reference, and the progress."""
    told: list[str] = []
    build = Build(folder, dockerfile_inline=f"FROM busybox\n{steps}", **more)
    return build_images(engine, stack, {"web": build}, told.append)["web"], "\n".join(told)


@pytest.fixture
def ann(cluster: Cluster) -> Iterator[Engine]:
    user = {"Name": "ann", "Role": "deployer", "Stacks": ["shop"], "Token": True}
    token = cluster.curl("host1", "POST", "/shoal/users/create", user)[1]["Token"]
    yield engine_of(cluster, token=token)
    cluster.curl("host1", "DELETE", "/shoal/quotas/shop")
    cluster.curl("host1", "DELETE", "/shoal/users/ann")


def test_the_same_files_give_the_same_digest_at_any_manager(cluster: Cluster, tmp_path: Path) -> None:
    for name in ("a", "b", "unread"):
        (tmp_path / name).write_text(name)
    engine, steps = engine_of(cluster), "COPY a b /\nRUN head -c 9 /dev/urandom > /r"
    first, told = built(engine, "same", tmp_path, steps)
    assert "sending 2 files" in told
    os.utime(tmp_path / "a", (1, 1))
    (tmp_path / "unread").write_text("other")
    engine.post("/build/prune")
    for host in ("host1", "host2"):
        assert built(engine_of(cluster, host), "same", tmp_path, steps)[0] == first
    (tmp_path / "a").write_text("2")
    assert built(engine, "same", tmp_path, steps)[0] != first
    (tmp_path / "a").write_text("3")
    third, told = built(engine, "same", tmp_path, steps)
    assert "sending 1 file " in told
    anew = built(engine, "same", tmp_path, steps, no_cache=True)[0]
    assert third != anew == built(engine_of(cluster, "host2"), "same", tmp_path, steps)[0]


def test_arguments_secrets_and_contexts_reach_the_steps(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "f").write_text("file")
    base = Build(tmp_path, dockerfile_inline="FROM busybox\nRUN printf base > /b")
    build_images(engine_of(cluster, "host1"), "parts", {"base": base}, print)
    web = Build(
        tmp_path,
        dockerfile_inline="FROM parent AS one\nARG A\nCOPY --from=more f /\n"
        "RUN --mount=type=secret,id=s echo $A $(cat /b /f /run/secrets/s); exit 3\nFROM scratch",
        target="one",
        args={"A": "arg"},
        secrets={"s": b"secret"},
        additional_contexts={"parent": "service:base", "more": str(tmp_path)},
    )
    with pytest.raises(ShoalError, match=r"line 4, RUN .* code: 3\n  arg basefilesecret"):
        build_images(engine_of(cluster, "host2"), "parts", {"web": web, "base": base}, print)
    with pytest.raises(ShoalError, match="not for linux/s390x"):
        built(engine_of(cluster), "parts", tmp_path, "", platforms=("linux/s390x",))


def test_a_build_ends_with_its_client(cluster: Cluster, tmp_path: Path) -> None:
    def steps() -> str:
        return cluster.docker("ps", "-aq", "--filter", "label=shoal.build")

    def leave(line: str) -> None:
        if line.endswith("s so far | 42"):  # a step that passes shows its output, too
            assert steps()
            raise InterruptedError

    build = Build(tmp_path, dockerfile_inline="FROM busybox\nRUN expr 6 '*' 7; sleep 600")
    with pytest.raises(InterruptedError):
        build_images(engine_of(cluster), "left", {"web": build}, leave)
    eventually("the step's container is gone", lambda: not steps())


def test_a_teams_steps_and_tasks_reach_no_neighbour_on_the_bridge(
    cluster: Cluster, ann: Engine, tmp_path: Path
) -> None:
    serve = ("sh", "-c", "echo admins >/tmp/index.html; httpd -f -h /tmp")
    cluster.docker("run", "-d", "--pull", "never", "--name", "box", "-p", "8099:80", "busybox", *serve)
    try:
        address = cluster.inspect("container", "box")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
        direct, published = f"wget -qO- {address}", f"wget -qO- {cluster.address('host1')}:8099"
        built(engine_of(cluster), "blog", tmp_path, f"RUN until {direct}; do sleep 0.1; done")
        built(ann, "shop", tmp_path, f"RUN {published} && ! timeout 1 {direct}")

        here = ("--constraint", "node.hostname==host1")
        (task,) = cluster.run("late_x", "--label", "com.docker.stack.namespace=late", *here)
        inside = ("exec", task["Status"]["ContainerStatus"]["ContainerID"], "sh", "-c")
        assert cluster.docker(*inside, direct) == "admins"
        cluster.curl("host1", "POST", "/shoal/users/ann/update", {"Role": "deployer", "Stacks": ["late"]})
        eventually("it is a team's", lambda: cluster.attempt(*inside, f"timeout 1 {direct}").returncode)
        assert cluster.docker(*inside, published) == "admins"
    finally:
        cluster.attempt("service", "rm", "late_x")
        cluster.docker("rm", "-f", "box")


def test_previews_share_a_cache_that_production_lacks_and_are_a_teams(
    cluster: Cluster, ann: Engine, tmp_path: Path
) -> None:
    both = {"Role": "deployer", "Stacks": ["shop", "shop-pr-*"]}
    assert cluster.curl("host1", "POST", "/shoal/users/ann/update", both)[0] == 200
    eventually("the node knows the pattern", lambda: ann.get("/shoal/whoami").get("Patterns"))
    (tmp_path / "requirements").write_text("django")
    steps = (
        "COPY requirements /\nRUN --mount=type=cache,target=/c echo x >>/c/n; "
        "echo $(wc -l </c/n)-$(head -c 9 /dev/urandom | md5sum) >/installed\n"
        "ARG N\nRUN cat /installed; exit $N"
    )

    def installed(stack: str, code: str) -> str:
        with pytest.raises(ShoalError, match=f"code: {code}") as failure:
            built(ann, stack, tmp_path, steps, args={"N": code})
        return str(failure.value).split()[-2]

    first = installed("shop-pr-1", "3")
    assert installed("shop-pr-2", "4") == first
    production = installed("shop", "3")
    assert production != first
    assert production[:2] == "1-"

    serve = ("sh", "-c", "echo admins >/tmp/index.html; httpd -f -h /tmp")
    cluster.docker("run", "-d", "--pull", "never", "--name", "next", "-p", "8098:80", "busybox", *serve)
    try:
        address = cluster.inspect("container", "next")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
        published = f"until wget -qO- {cluster.address('host1')}:8098; do sleep 0.1; done"
        built(ann, "shop-pr-3", tmp_path, f"RUN {published} && ! timeout 1 wget -qO- {address}")
    finally:
        cluster.docker("rm", "-f", "next")


def test_a_teams_build_has_no_more_than_its_tasks(cluster: Cluster, ann: Engine, tmp_path: Path) -> None:
    cached = "RUN --mount=type=cache,target=/c test ! -e /c/mark && touch /c/mark"
    others = built(engine_of(cluster), "blog", tmp_path, cached)[0]
    assert "cached" not in built(ann, "shop", tmp_path, cached)[1]
    with pytest.raises(ShoalError, match="may not build for stack blog"):
        built(ann, "blog", tmp_path, "")
    for steps, why in {
        f"COPY --from={others} /bin /x": "not an image of stack shop",
        "RUN --network=host true": "network.host is not allowed",
        "RUN --security=insecure true": "security.insecure is not allowed",
        f"ADD http://{cluster.address('host1')}/f /": "only an admin's build",
        f"ADD http://{cluster.address('host1')}/r.git /": "only an admin's build",
        "RUN <<../x\n#!/bin/sh\n../x": "needs a plain name",
        "RUN mknod /null c 1 3\nFROM scratch\nCOPY --from=0 /null /": "Permission denied",
    }.items():
        with pytest.raises(ShoalError, match=why):
            built(ann, "shop", tmp_path, steps)
    cluster.curl("host1", "POST", "/shoal/quotas/shop", {"Bounds": {"MemoryBytes": 64 << 20}})
    limit = "RUN cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes"
    with pytest.raises(ShoalError, match=str(64 << 20)):
        built(ann, "shop", tmp_path, limit)
    _, told = cluster.curl("host1", "GET", "/shoal/audit?filters=%7B%22action%22%3A%5B%22build%22%5D%7D")
    assert ("ann", "shop_web") in {(each["User"], each["Name"]) for each in told}


def test_a_teams_dockerfile_is_read_under_its_quota(cluster: Cluster, ann: Engine, tmp_path: Path) -> None:
    bounds = {"MemoryBytes": 64 << 20, "NanoCPUs": 900_000_000}
    cluster.curl("host1", "POST", "/shoal/quotas/shop", {"Bounds": bounds})
    with pytest.raises(ShoalError, match=r"process ran out of memory \(64 MiB, by the stack's quota\)"):
        built(ann, "shop", tmp_path, "ENV a=b\n" * 1_000_000)
    assert build_cgroups(cluster, "memory.stat") == []
    with pytest.raises(ShoalError, match=r"code: 137: it ran out of memory \(64 MiB, by the stack's quota\)"):
        built(ann, "shop", tmp_path, "RUN exec tail /dev/zero")

    def look(line: str) -> None:
        if line.endswith("s so far | 42"):
            assert build_cgroups(cluster, "cpu.max", "cpu.cfs_quota_us")[0] == "90000"
            raise InterruptedError

    build = Build(tmp_path, dockerfile_inline="FROM busybox\nRUN expr 6 '*' 7; sleep 600")
    with pytest.raises(InterruptedError):
        build_images(ann, "shop", {"web": build}, look)
    eventually("the build's cgroup is gone", lambda: not build_cgroups(cluster, "memory.stat"))


def test_a_private_base_takes_the_clients_login_and_pull_sees_it_change(
    cluster: Cluster, ann: Engine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def publish(version: str) -> None:
        name, folder = f"{OPEN}/test/base:1", tmp_path / version
        folder.mkdir()
        push(cluster.playground, build_image(folder, name, config=ImageConfig(cmd=(version,))), name)

    def image(engine: Engine, stack: str, *, pull: bool = False) -> str:
        build = Build(tmp_path, dockerfile_inline=f"FROM {LOCKED}/test/base:1\nENV A=1", pull=pull)
        return build_images(engine, stack, {"web": build}, print)["web"]

    publish("1")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    config, admin = tmp_path / "config.json", engine_of(cluster)
    config.write_text(json.dumps({"auths": {LOCKED: {"username": USER, "password": PASSWORD}}}))
    first = image(admin, "blog")
    assert image(admin, "blog", pull=True) == first
    publish("2")
    assert image(admin, "blog") == first
    assert image(admin, "blog", pull=True) != first
    config.unlink()
    with pytest.raises(ShoalError, match=r"credentials|denied"):
        image(ann, "shop")


def test_a_deployment_changes_nothing_before_its_image_is_pulled(
    cluster: Cluster, ann: Engine, tmp_path: Path
) -> None:
    def deploy(tag: str, login: str) -> Release:
        container = ContainerSpec(image=f"{LOCKED}/test/app:{tag}", command=["sleep", "infinity"], init=True)
        spec = ServiceSpec(name="shop_app", task_template=TaskSpec(container_spec=container))
        wanted = WantedStack(services=[WantedService(spec=spec, registry_auth=login)])
        return list(deployments.follow(ann, deployments.post(ann, "shop", wanted, print)))[-1]

    login = base64.urlsafe_b64encode(json.dumps({"username": USER, "password": PASSWORD}).encode()).decode()
    for tag in "12":
        name, folder = f"{OPEN}/test/app:{tag}", tmp_path / tag
        folder.mkdir()
        push(cluster.playground, build_image(folder, name, config=ImageConfig(cmd=(tag,))), name)
    assert deploy("1", login).status == "deployed"
    (first,) = cluster.tasks("shop_app")
    failed = deploy("none", login)
    assert failed.status == "failed"
    assert "cannot pull the image of service shop_app" in failed.message
    assert "manifest unknown" in failed.message
    assert [(task["ID"], task["DesiredState"]) for task in cluster.tasks("shop_app")] == [
        (first["ID"], "running")
    ]
    assert deploy("2", "").status == "deployed"
    assert [task["NodeID"] for task in cluster.running("shop_app", 1)] == [first["NodeID"]]
    ann.delete("/services/shop_app")


def test_no_manager_undoes_a_refresh(cluster: Cluster, tmp_path: Path) -> None:
    name = f"{OPEN}/test/fresh:1"

    def publish(version: str) -> None:
        (folder := tmp_path / version).mkdir()
        push(cluster.playground, build_image(folder, name, config=ImageConfig(cmd=(version,))), name)

    def made(host: str, text: str, **more: Any) -> tuple[str, list[str]]:
        """The id of the base, and the layers."""
        (tmp_path / "f").write_text(text)
        steps = f"FROM {name}\nRUN head -c 9 /dev/urandom > /r\nCOPY f /"
        engine, build = engine_of(cluster, host), Build(tmp_path, dockerfile_inline=steps, **more)
        image = build_images(engine, "fresh", {"web": build}, print)["web"]
        bases = next(each["Bases"] for each in engine.get("/shoal/images") if each["Reference"] == image)
        return bases[name], engine.get(f"/images/{image}/json")["RootFS"]["Layers"]

    publish("1")
    old = made("host1", "a")[0]
    publish("2")
    assert made("host2", "b")[0] == old
    new = made("host2", "b", pull=True)[0]
    base, layers = made("host1", "c")
    assert old != new == base == made("host1", "a")[0]
    made("host2", "d", no_cache=True)
    edited, reverted = made("host1", "e")[1], made("host1", "c")[1]
    assert layers[-2] != edited[-2] == reverted[-2]
    with pytest.raises(ShoalError, match=f"the Dockerfile's image {OPEN}/test/none:1: "):
        built(engine_of(cluster), "fresh", tmp_path, f"FROM {OPEN}/test/none:1")


def test_a_team_learns_the_volumes_of_its_own_and_of_a_registry_s_images(
    cluster: Cluster, ann: Engine, tmp_path: Path
) -> None:
    path, name = "/shoal/distribution/volumes", f"{OPEN}/test/volumes:1"
    config = ImageConfig(volumes=("/data",), env=("A=b",), exposed_ports=("80/tcp",))
    push(cluster.playground, build_image(tmp_path, name, config=config), name)
    assert ann.get("/shoal/distribution/config", image=name) == {"Env": ["A=b"], "ExposedPorts": ["80/tcp"]}
    assert ann.get(path, image=name) == ["/data"]
    build = {"db": Build(tmp_path, dockerfile_inline="FROM busybox\nVOLUME /own")}
    assert ann.get(path, image=build_images(ann, "shop", build, print)["db"]) == ["/own"]
    with pytest.raises(ShoalError, match="is not in the cluster"):
        ann.get(path, image=build_images(engine_of(cluster), "blog", build, print)["db"])


def test_a_built_image_is_held_twice_and_reaches_every_node_without_a_registry(
    cluster: Cluster, tmp_path: Path
) -> None:
    def built(text: str) -> str:
        (tmp_path / "text").write_text(text)
        build = Build(tmp_path, dockerfile_inline="FROM busybox\nCOPY text /text")
        return build_images(cluster.playground.engine("host1"), "held", {"web": build}, print)["web"]

    def listed(reference: str) -> Json:
        return next(
            each
            for each in cluster.curl("host2", "GET", "/shoal/images")[1]
            if each["Reference"] == reference
        )

    first, second = built("one"), built("two")
    holders = listed(second)["Holders"]
    assert len(holders) == 2
    for host in holders:
        assert "holds it for the cluster" in cluster.refused("rmi", "--force", second, host=host)
    described = cluster.curl("host2", "GET", f"/distribution/{second}/json")[1]
    assert described["Descriptor"]["digest"] == second.partition("@")[2]
    cluster.create(
        "web", "--mode", "global", "--update-parallelism", "0", "--", "sleep", "infinity", image=first
    )
    cluster.running("web", 3)
    cluster.update("web", "--image", second)
    eventually(
        "every task has the second image",
        lambda: (
            [task["Spec"]["ContainerSpec"]["Image"] for task in cluster.tasks_in("web", "running")]
            == [second] * 3
        ),
    )
    assert [cluster.enter(task, "cat /text") for task in cluster.running("web", 3)] == ["two"] * 3
    assert listed(second)["Services"] == ["web"]
