"""`shoal deploy` refuses plans that cost data or a running task, and warns of images' volumes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.errors import Conflict
from cluster.values.cluster_images import reference_of
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.namespace import Namespace
from shoal.compose.project.loading import load_project
from shoal.compose.syntax.node import ComposeError
from shoal.deploy.image_volumes import ImageVolumes
from shoal.deploy.refusals import check_plan
from shoal.deploy.registries import Registries
from tests.fakes.engine_api import FakeEngine, serve

PLAN: Json = {"Services": [], "Complete": True}


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeEngine]:
    with serve(tmp_path / "e.sock") as running:
        yield running


@pytest.fixture
def engine(fake: FakeEngine, tmp_path: Path) -> Engine:
    return Engine(f"unix://{tmp_path}/e.sock")


def test_a_new_service_away_from_its_data_needs_consent(engine: Engine) -> None:
    plan = PLAN | {"UnreachedVolumes": [{"Name": "s_db", "Message": "s_db lacks data"}]}
    check_plan(engine, plan, {}, allow_empty=True)
    with pytest.raises(Conflict, match=r"s_db .*\n.*--allow-empty-volumes"):
        check_plan(engine, plan, {}, allow_empty=False)


def test_an_external_volume_must_exist(fake: FakeEngine, engine: Engine, tmp_path: Path) -> None:
    (tmp_path / "compose.yml").write_text(
        "services: {t: {image: x, volumes: ['typo:/d', 'own:/e']}}\n"
        "volumes: {typo: {external: true}, own: {}}\n"
    )
    external = load_project(tmp_path, name="s", environ={}).external_volumes
    plan = PLAN | {"UnknownVolumes": ["s_own", "typo"]}
    for answer in ({"Volumes": [{"Name": "typo2"}]}, (403, "not for you")):
        fake.on("GET", "/volumes", answer)
        with pytest.raises(ComposeError, match=r"compose.yml:2.*'typo' is declared as external"):
            check_plan(engine, plan, external, allow_empty=False)
    check_plan(engine, plan, external, allow_empty=True)
    fake.on("GET", "/volumes", {"Volumes": [{"Name": "typo"}]})
    check_plan(engine, plan, external, allow_empty=False)


def test_no_task_is_stopped_for_one_that_fits_nowhere(engine: Engine) -> None:
    def check(**changes: object) -> None:
        misfit = {"Slot": 1, "Reason": "no suitable node", "Waits": False, "Instead": ""} | changes
        service = {"Name": "s_b", "Stops": [{"Slot": 1}], "Unplaced": [misfit]}
        check_plan(engine, PLAN | {"Services": [service]}, {}, allow_empty=True)

    check(Slot=2)
    check(Waits=True)
    check(Instead="t1")
    with pytest.raises(
        Conflict,
        match="s_b would stop a running task, but its replacement would not fit on any node: "
        "no suitable node",
    ):
        check()


def test_an_image_s_volumes_are_known_from_the_image_or_a_task(fake: FakeEngine, engine: Engine) -> None:
    def spec(name: str, image: str, *targets: str, mode: str = "Replicated") -> Json:
        container = {"Image": image, "Mounts": [{"Target": each} for each in targets]}
        return {"Name": name, "Mode": {mode: {}}, "TaskTemplate": {"ContainerSpec": container}}

    status = {"ContainerStatus": {"AnonymousVolumes": ["/far"]}}
    fake.on("GET", "/images/here/json", {"Config": {"Volumes": {"/data/": {}}}})
    fake.on("GET", "/images/elsewhere/json", (404, "no such image"))
    fake.on("GET", "/services", [{"ID": "1", "Spec": {"Name": "s_far"}}])
    fake.on("GET", "/tasks", [{"ServiceID": "1", "DesiredState": "running", "Status": status}])
    specs = [
        spec("s_db", "here"),
        spec("s_kept", "here", "/data"),
        spec("s_job", "here", mode="ReplicatedJob"),
        spec("s_far", "elsewhere"),
    ]
    found = ImageVolumes(engine, Namespace("s"), Registries(engine, Credentials.usual(), ask=False)).warnings(
        specs
    )
    assert [each.partition(" whenever")[0] for each in found] == [
        "service s_db loses the data in /data",
        "service s_job loses the data in /data",
        "service s_far loses the data in /far",
    ]


@pytest.mark.parametrize("volumes", [[], ["/data"]])
def test_a_manager_that_lacks_a_cluster_image_knows_its_volumes(
    fake: FakeEngine, engine: Engine, volumes: list[str]
) -> None:
    image = reference_of("s", "db", f"sha256:{'1' * 64}")
    fake.on("GET", "/shoal/distribution/volumes", volumes)
    fake.on("GET", "/services", [])
    known = ImageVolumes(engine, Namespace("s"), Registries(engine, Credentials.usual(), ask=False))
    spec = {"Name": "s_db", "TaskTemplate": {"ContainerSpec": {"Image": image}}}
    assert len(known.warnings([spec])) == len(volumes)
