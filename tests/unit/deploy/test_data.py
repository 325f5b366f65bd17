"""`shoal deploy` refuses plans that cost data or a running task, and warns of images' volumes."""

from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from cluster.errors import Conflict, InvalidArgument
from cluster.values.cluster_images import reference_of
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.namespace import Namespace
from shoal.client_side.data_checks import anonymous_losses, check_losses, moved_volumes
from shoal.client_side.deploy import Options
from shoal.client_side.plan_additions import with_paused_kept
from shoal.client_side.rollout import Rollout
from shoal.client_side.run import Choices, Run
from shoal.compose.project.loading import load_project
from shoal.compose.syntax.node import ComposeError
from shoal.deploy.image_volumes import ImageVolumes
from shoal.deploy.refusals import check_plan
from shoal.deploy.registries import Registries
from shoal.deploy.result import Result, Status
from shoal.earlier.older_managers import check_groups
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


def test_a_run_shows_its_plan_with_the_image_s_volume_and_then_refuses(
    fake: FakeEngine, engine: Engine, tmp_path: Path
) -> None:
    (tmp_path / "compose.yml").write_text("services: {db: {image: 'pg:1'}}\n")
    for path in ("/services", "/networks", "/secrets", "/configs", "/nodes"):
        fake.on("GET", path, [])
    fake.on("GET", "/images/pg:1/json", {"Config": {"Volumes": {"/data": {}}}})
    plan = PLAN | {
        "Objects": [],
        "Sentences": [],
        "UnreachedVolumes": [{"Name": "s_db", "Message": "s_db lacks data"}],
    }
    fake.on("POST", "/shoal/plan", plan)
    off = dict.fromkeys(("dry_run", "prune", "allow_commands", "allow_empty_volumes"), False)
    choices = Choices(yes=True, take_over=True, resolve="never", timeout=1, **off)
    fake.on("POST", "/shoal/stacks/s/lease", {"Granted": True, "Held": True})
    shown: list[str] = []
    with pytest.raises(Conflict, match=r"s_db .*\n.*--allow-empty-volumes"):
        Run(engine, load_project(tmp_path, name="s", environ={}), choices, Result(), shown.append).deploy()
    assert shown[-2].startswith(
        "  Note: the image of db declares a volume at /data, which becomes a named volume"
    )
    (mount,) = fake.asked("POST", "/shoal/plan")[0].body["Services"][0]["TaskTemplate"]["ContainerSpec"][
        "Mounts"
    ]
    assert mount["Source"] == "s_db.data.{{.Task.Slot}}"
    assert not fake.asked("POST", "/services/create")


@pytest.mark.parametrize("allowed", [False, True])
def test_a_run_keeps_a_secret_and_hides_data_only_with_consent(
    fake: FakeEngine, engine: Engine, tmp_path: Path, allowed: bool
) -> None:
    text = "services: {db: {image: pg, restart: always, volumes: [/d, /d/up, './vars:/v']}}"
    (tmp_path / "compose.yml").write_text(text)
    (tmp_path / "vars").write_text("A=b")
    (tmp_path / "vars").chmod(0o644)
    project = load_project(tmp_path, name="s", environ={})
    for path in ("/networks", "/configs", "/nodes", "/tasks"):
        fake.on("GET", path, [])
    container = {"Image": "pg", "Mounts": [{"Type": "volume", "Source": "s_d", "Target": "/d"}]}
    spec = {"Name": "s_db", "Labels": {}, "Mode": {}, "TaskTemplate": {"ContainerSpec": container}}
    fake.on("GET", "/services", [{"ID": "1", "Version": {"Index": 1}, "Spec": spec}])
    fake.on("GET", "/secrets", [{"ID": "2", "Spec": {"Name": project.stack({}).configs[0].name}}])
    fake.on("GET", "/images/pg/json", {"Config": {}})
    fake.on("POST", "/shoal/plan", PLAN | {"Objects": [], "Sentences": []})
    off = dict.fromkeys(("yes", "prune", "allow_commands"), False)
    choices = Choices(
        dry_run=True, take_over=True, allow_empty_volumes=allowed, resolve="never", timeout=1, **off
    )
    shown: list[str] = []
    with nullcontext() if allowed else pytest.raises(Conflict, match=r"of s_db\n.*--allow-empty-volumes"):
        Run(engine, project, choices, Result(), shown.append).deploy()
    assert shown[-1].startswith("  Warning: the new mount at /d/up in service s_db hides")
    assert any("/v in db is stored as a secret" in line for line in shown)


def test_a_renamed_service_s_volume_is_a_warning(fake: FakeEngine, engine: Engine, tmp_path: Path) -> None:
    (tmp_path / "compose.yml").write_text("services: {new: {image: pg}}")
    for path in ("/networks", "/configs", "/secrets", "/nodes", "/tasks"):
        fake.on("GET", path, [])
    container = {"Image": "pg", "Mounts": [{"Type": "volume", "Source": "s_old.d.1", "Target": "/d"}]}
    spec = {"Name": "s_old", "Labels": {}, "Mode": {}, "TaskTemplate": {"ContainerSpec": container}}
    fake.on("GET", "/services", [{"ID": "1", "Version": {"Index": 1}, "Spec": spec}])
    fake.on("GET", "/images/pg/json", {"Config": {"Volumes": {"/d": {}}}})
    fake.on("POST", "/shoal/plan", PLAN | {"Objects": [], "Sentences": []})
    off = dict.fromkeys(("yes", "allow_empty_volumes", "allow_commands"), False)
    choices = Choices(dry_run=True, take_over=True, prune=True, resolve="never", timeout=1, **off)
    shown: list[str] = []
    Run(engine, load_project(tmp_path, name="s", environ={}), choices, Result(), shown.append).deploy()
    assert shown[-1].startswith("  Warning: s_old mounts the volume s_old.d.1 at /d")


@pytest.mark.parametrize(
    ("release", "group", "refused"), [(2, "g", True), (2, "off", False), (3, "g", False)]
)
def test_a_group_is_refused_while_a_manager_would_spread_it(
    fake: FakeEngine, engine: Engine, tmp_path: Path, release: int, group: str, refused: bool
) -> None:
    (tmp_path / "compose.yml").write_text(f"services: {{t: {{image: x, x-shoal: {{affinity: '{group}'}}}}}}")
    nodes = [{"Hostname": "m", "Role": "manager", "Format": release}]
    fake.on("GET", "/shoal/cluster/format", {"Nodes": nodes})
    with pytest.raises(Conflict, match="manager m is too old") if refused else nullcontext():
        check_groups(engine, load_project(tmp_path, name="s", environ={}).stack({}))


def test_a_service_of_an_inactive_profile_is_watched_if_it_is_updated(
    fake: FakeEngine, engine: Engine, tmp_path: Path
) -> None:
    (tmp_path / "compose.yml").write_text("services: {a: {image: x}, p: {image: x, profiles: [x]}}")
    project = load_project(tmp_path, name="s", environ={})
    spec = {"Name": "s_p", "Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": {"ContainerSpec": {}}}
    update = {"State": "rollback_completed", "Message": "rollback completed"}
    service = {"ID": "1", "Version": {"Index": 1}, "Spec": spec, "UpdateStatus": update}
    for path in ("/networks", "/secrets", "/configs", "/nodes", "/tasks"):
        fake.on("GET", path, [])
    fake.on("GET", "/services", [service])
    fake.on("GET", "/services/1", service)
    stack = replace(project.stack({}), services=(), networks={})
    fake.on("POST", "/shoal/plan", {})
    result = Result()
    Rollout(engine, stack, Options(timeout=5, tell=lambda _: None), lambda: None, ["s_p"]).run(result)
    assert result.status is Status.ROLLED_BACK
    assert "service s_p was rolled back to its previous version" in result.error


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


def test_replacing_a_task_with_an_anonymous_volume_needs_consent(fake: FakeEngine, engine: Engine) -> None:
    status = {"ContainerStatus": {"AnonymousVolumes": ["/data"]}}
    fake.on("GET", "/services", [{"ID": "1", "Spec": {"Name": "s_db"}}])
    fake.on("GET", "/tasks", [{"ServiceID": "1", "DesiredState": "running", "Status": status}])
    volumes = ImageVolumes(engine, Namespace("s"), Registries(engine, Credentials.usual(), ask=False))
    kept: Json = {"Name": "s_db", "Replaced": [], "Moves": []}
    assert anonymous_losses([kept, kept | {"Name": "s_web", "Replaced": [{}]}], volumes.in_tasks) == []
    for way in ("Replaced", "Moves"):
        losses = anonymous_losses([kept | {way: [{}]}], volumes.in_tasks)
        check_losses(losses, allowed=True)
        with pytest.raises(Conflict, match="s_db would lose the data in /data"):
            check_losses(losses, allowed=False)


@pytest.mark.parametrize(
    ("mounts", "place"),
    [
        ("'rd:/data/r/'", ""),
        ("'rd:/data/r', 'rd:/more'", ""),
        ("'rd:/data'", "/data"),
        ("{type: volume, source: rd, target: /data/r, volume: {subpath: a}}", "/data/r (subpath a)"),
    ],
)
def test_a_volume_at_another_path_is_a_warning(tmp_path: Path, mounts: str, place: str) -> None:
    text = f"services: {{db: {{image: x, volumes: [{mounts}]}}}}\nvolumes: {{rd: {{}}}}"
    (tmp_path / "compose.yml").write_text(text)
    container = {"Mounts": [{"Source": "s_rd", "Target": "/data/r"}]}
    old = {"Spec": {"Name": "s_db", "TaskTemplate": {"ContainerSpec": container}}}
    found = moved_volumes(load_project(tmp_path, name="s", environ={}).stack({}), [old])
    assert [each.split("mount it at ")[1].split(" instead")[0] for each in found] == (
        [place] if place else []
    )


def test_a_paused_update_goes_on_only_with_a_change() -> None:
    service: Json = {"Name": "s_a", "Action": "update", "Changes": [], "Replaced": [{}]}
    sentences = ["Service s_a: 1 task would be replaced.", "Service s_ab would be created."]
    plan = {"Objects": [], "Services": [service], "Sentences": sentences}
    kept = with_paused_kept(plan, ["s_a"])
    assert (kept["Services"][0]["Action"], kept["Services"][0]["Replaced"]) == ("keep", [])
    assert kept["Sentences"][:-1] == sentences[1:]
    changed = plan | {"Services": [service | {"Changes": ["Image"]}]}
    assert with_paused_kept(changed, ["s_a"]) == changed


def test_known_warnings_are_shown_before_the_question(
    fake: FakeEngine, engine: Engine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "compose.yml").write_text("services: {new: {image: pg}}")
    for path in ("/networks", "/configs", "/secrets", "/nodes", "/tasks", "/services"):
        fake.on("GET", path, [])
    fake.on("GET", "/images/pg/json", {"Config": {}})
    fake.on("POST", "/shoal/plan", PLAN | {"Objects": [{}], "Sentences": [], "StackWarnings": ["no ingress"]})
    monkeypatch.setattr("shoal.deploy.preparation.failover_warnings", lambda engine, stack: ["failed over"])
    monkeypatch.setattr(Run, "_leased", lambda self: nullcontext())
    off = dict.fromkeys(("yes", "dry_run", "allow_empty_volumes", "allow_commands"), False)
    choices = Choices(take_over=True, prune=True, resolve="never", timeout=1, **off)
    project, result = load_project(tmp_path, name="s", environ={}), Result(warnings=["one copy"])
    said: list[str] = []
    with pytest.raises(InvalidArgument, match="confirmation, but there is no terminal"):
        Run(engine, project, choices, result, print, said.append).deploy()
    assert said == ["one copy", "failed over", "no ingress"]


@pytest.mark.parametrize(("value", "stays"), [("", True), ("false", True), ("True", False), ("1", False)])
def test_compose_s_variable_removes_orphans(
    fake: FakeEngine, engine: Engine, tmp_path: Path, value: str, stays: bool
) -> None:
    (tmp_path / "compose.yml").write_text("services: {new: {image: pg}}")
    (tmp_path / ".env").write_text(f"COMPOSE_REMOVE_ORPHANS={value}\r\n")
    for path in ("/networks", "/configs", "/secrets", "/nodes", "/tasks"):
        fake.on("GET", path, [])
    spec = {"Name": "s_old", "Labels": {}, "Mode": {}, "TaskTemplate": {"ContainerSpec": {"Image": "pg"}}}
    fake.on("GET", "/services", [{"ID": "1", "Version": {"Index": 1}, "Spec": spec}])
    fake.on("GET", "/images/pg/json", {"Config": {}})
    fake.on("POST", "/shoal/plan", PLAN | {"Objects": [], "Sentences": []})
    off = dict.fromkeys(("yes", "prune", "allow_empty_volumes", "allow_commands"), False)
    choices = Choices(dry_run=True, take_over=True, resolve="never", timeout=1, **off)
    shown: list[str] = []
    Run(engine, load_project(tmp_path, name="s", environ={}), choices, Result(), shown.append).deploy()
    assert any("s_old is not in the files, and stays" in line for line in shown) is stays
    assert fake.asked("POST", "/shoal/plan")[0].body.get("Remove", []) == ([] if stays else ["1"])
    misspelt = load_project(tmp_path, name="s", environ={"COMPOSE_REMOVE_ORPHANS": "ture"})
    with pytest.raises(InvalidArgument, match="COMPOSE_REMOVE_ORPHANS: 'ture'"):
        Run(engine, misspelt, choices, Result(), shown.append)
