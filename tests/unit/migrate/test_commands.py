"""`shoal migrate` as a user types it, from a recorded swarm of dockerd's to an empty cluster."""

import base64
from pathlib import Path

import pytest

from shoal.tools.migrate import folder as files
from shoal.tools.migrate.pausing import is_paused
from shoal.tools.migrate.swarm import network_names
from tests.unit.migrate.conftest import FakeCluster, Run, replicas


@pytest.fixture
def folder(run: Run, tmp_path: Path) -> str:
    """What `read` has written."""
    path = str(tmp_path / "swarm")
    done = run("read", "-o", path)
    assert (done.status, done.out) == (0, f"{path}: 11 services, 4 networks, 2 configs, 2 secrets, 1 node\n")
    return path


@pytest.fixture
def secrets(tmp_path: Path) -> str:
    """A folder with the values."""
    (tmp_path / "values").mkdir()
    for name, value in (("db_password", b"hunter2"), ("tls.key", b"\x00\x01")):
        (tmp_path / "values" / name).write_bytes(value)
    return str(tmp_path / "values")


def test_everything_arrives_and_all_fields_are_equal(
    run: Run, folder: str, secrets: str, new: FakeCluster
) -> None:
    done = run("write", "--start", "--secrets", secrets, folder)
    assert done.status == 0, done.out
    assert "service web: created" in done.out
    for against in ([], [folder]):
        compared = run("diff", *against)
        assert (compared.status, compared.out.count("\n")) == (0, 1), compared.out
        assert compared.out.endswith("243 fields compared, none differ\n")
    assert new.values == {"db_password": base64.b64encode(b"hunter2").decode(), "tls.key": "AAE="}
    (password, _) = new.spec("shop_db")["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert password["SecretID"] == "new-secrets-db_password"
    assert replicas(new.spec("spread")) == 3


def test_written_again_nothing_changes(run: Run, folder: str, secrets: str, events: list[str]) -> None:
    run("write", "--secrets", secrets, folder)
    before = list(events)
    again = run("write", folder)
    assert (again.status, again.out) == (0, "21 are there already\n")
    assert events == before


def test_what_differs_is_shown_and_left(run: Run, folder: str, secrets: str, new: FakeCluster) -> None:
    run("write", "--start", "--secrets", secrets, folder)
    new.spec("web")["TaskTemplate"]["ContainerSpec"]["Image"] = "nginx"
    line = 'service web: TaskTemplate.ContainerSpec.Image: "busybox:latest" there, "nginx" in Shoal\n'
    assert f"differs, left alone: {line}" in run("write", folder).out
    compared = run("diff")
    assert compared.status == 1
    assert compared.out.startswith(line)
    assert new.spec("web")["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx"


def test_without_a_secret_the_rest_is_made(run: Run, folder: str, new: FakeCluster) -> None:
    planned = run("write", "--plan", folder)
    assert "service web: is created" in planned.out
    assert new.objects["services"] == {}
    done = run("write", folder)
    assert done.status == 1
    assert "secret tls.key: its value is not given: --secret tls.key=FILE\n" in done.out
    assert "service shop_db: needs secret db_password, tls.key\n" in done.out
    assert len(new.objects["services"]) == 10


def test_services_wait_until_they_are_moved(
    run: Run, folder: str, new: FakeCluster, events: list[str]
) -> None:
    run("write", folder)
    assert all(is_paused(each["Spec"]) for each in new.objects["services"].values())
    events.clear()
    done = run("move", "--overlap", "0", "spread", "mailer")
    assert done.status == 0, done.err
    assert events == ["new: mailer 1", "old: mailer 0", "new: spread 3", "old: spread 0"]
    events.clear()
    assert run("move", "--back", "--overlap", "0", "spread").status == 0
    assert events == ["old: spread 3", "new: spread 0"]
    assert "shoal.migrate" not in str(new.spec("mailer"))


def test_services_that_speak_to_each_other_move_together(
    run: Run, folder: str, secrets: str, events: list[str]
) -> None:
    run("write", "--secrets", secrets, folder)
    events.clear()
    refused = run("move", "web")
    assert refused.status == 2
    assert "would stay: shop_cache shop_db" in refused.err
    names = ("web", "shop_cache", "shop_db")
    refused = run("move", *names)
    assert refused.status == 2
    assert "shop_db: volume dbdata" in refused.err
    assert events == []
    assert run("stop", "shop_db").status == 0
    assert run("move", "--overlap", "0", "--data-copied", *names).status == 0
    assert events == [
        "old: shop_db 0",
        "new: shop_cache 1", "new: shop_db 1", "new: web 2",
        "old: web 0", "old: shop_cache 0",
    ]  # fmt: skip
    events.clear()
    assert run("move", "--overlap", "0", *names).status == 0
    assert events == []


def test_the_first_that_does_not_get_well_ends_the_move(
    run: Run, new: FakeCluster, events: list[str]
) -> None:
    new.sick.add("spread")
    done = run("move", "--overlap", "0", "--timeout", "0", "mailer", "spread", "udp")
    assert done.status == 1
    assert "spread does not get well: 0 of 3 tasks run; exit 1" in done.err
    assert "Moved so far: mailer; --back returns them" in done.err
    assert events == ["new: mailer 1", "old: mailer 0", "new: spread 3"]


def test_jobs_run_again_only_when_they_are_named(run: Run, events: list[str]) -> None:
    done = run("move", "--all", "--overlap", "0", "--data-copied")
    assert "left out, as they would run once more: migrate-db, sweep" in done.err
    assert not any("sweep" in event for event in events)
    assert run("move", "--overlap", "0", "sweep").status == 0
    assert events[-1] == "new: sweep None"


def test_mistakes(run: Run, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = Path(folder) / "swarm.yml"
    file.write_text(file.read_text().replace("services:", "servces:"))
    assert "servces: is not known" in run("write", folder).err
    file.write_text("services:\n  web:\n    TaskTemplate: {ContainerSpec: {Image: 5}}\n")
    assert (
        "swarm.yml:3: services.web.TaskTemplate.ContainerSpec.Image: this is a number, but it must be a text"
        in run("write", folder).err
    )
    file.write_text("services:\n  web: {}\n")
    assert "services.web: a service needs a TaskTemplate" in run("write", folder).err
    assert "--force replaces it" in run("read", "-o", folder).err
    assert run("read", "--force", "-o", folder).status == 0
    assert "there is no such secret" in run("write", "--secret", "x=/dev/null", folder).err
    assert "1 to 512000 bytes" in run("write", "--secret", "tls.key=/dev/null", folder).err
    assert "has no service nobody" in run("move", "nobody").err
    monkeypatch.delenv("SHOAL_MIGRATE_FROM")
    assert "--from HOST" in run("read").err


@pytest.mark.parametrize("more", [[], ["--plan"]])
def test_mistyped_keys_are_refused(run: Run, folder: str, new: FakeCluster, more: list[str]) -> None:
    (Path(folder) / "swarm.yml").write_text(
        """networks:
  n:
    Option:
      encrypted: ""
services:
  web:
    TaskTemplate:
      ContainerSpec: {Image: i, ReadOnnly: true, tty: true}
      Placement:
        Constraint:
          - node.role==manager
        MaxReplicas: two
"""
    )
    done = run("write", *more, folder)
    assert [line.partition("swarm.yml:")[2] for line in done.err.splitlines()] == [
        "3: networks.n.Option: is not known; did you mean Options?",
        "8: services.web.TaskTemplate.ContainerSpec.ReadOnnly: is not known; did you mean ReadOnly?",
        "10: services.web.TaskTemplate.Placement.Constraint: is not known; did you mean Constraints?",
        "12: services.web.TaskTemplate.Placement.MaxReplicas: this is a text, but it must be a whole number",
    ]
    assert (done.status, new.objects["services"]) == (2, {})


def test_a_taken_subnet_is_seen_in_the_plan_and_its_remedy_works(
    run: Run, folder: str, secrets: str, new: FakeCluster
) -> None:
    swarm = files.load(Path(folder))
    (name,) = network_names(swarm.services["shop_db"])
    new.keep("networks", {**swarm.networks[name], "Id": "x", "Name": "other", "Scope": "swarm"})
    planned = run("write", "--plan", "--secrets", secrets, folder).out
    assert f"network {name}: is created" not in planned
    assert "service shop_db: is created" not in planned
    assert "other" in planned

    swarm.networks[name].pop("IPAM")
    files.save(swarm, Path(folder), force=True)
    assert run("write", "--secrets", secrets, folder).status == 0
    assert new.spec("shop_db")
