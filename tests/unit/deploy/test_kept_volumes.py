"""A volume that only an image declares gets a name, and keeps it; no running task pays for that."""

from pathlib import Path

from cluster.api.spec_json import spec_json
from shoal.client.engine.requests import Json
from shoal.compose.project.loading import load_project
from shoal.deploy.kept_volumes import with_image_volumes

KEPT = {"/data": "s_db.data.{{.Task.Slot}}"}


def deploy(folder: Path, service: str, declared: list[str] | None, old: Json | None = None) -> Json:
    """Return the spec of the service db, with the notes."""
    (folder / "compose.yml").write_text(f"services: {{db: {{{service}}}}}")
    stack = load_project(folder, name="s", environ={}).stack({})
    found = with_image_volumes(stack, [old] if old else [], lambda _: declared)
    return {"Spec": spec_json(found.services[0].spec), "Notes": " ".join(found.warnings)}


def sources(service: Json) -> dict[str, str]:
    mounts = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    return {each["Target"]: each["Source"] for each in mounts if each["Type"] == "volume"}


def test_it_has_the_name_that_listing_its_path_gives(tmp_path: Path) -> None:
    first = deploy(tmp_path, "image: pg, tmpfs: [/run]", ["/data/", "/run"])
    listed = deploy(tmp_path, "image: pg, volumes: [/data]", ["/data"], first)
    assert sources(first) == sources(listed) == KEPT
    assert sources(deploy(tmp_path, "image: pg", ["/data"], listed)) == KEPT


def test_it_stays_until_an_image_is_known_not_to_declare_it(tmp_path: Path) -> None:
    first = deploy(tmp_path, "image: pg", ["/data"])
    assert deploy(tmp_path, "image: pg", [], first)["Spec"] == first["Spec"]
    assert sources(deploy(tmp_path, "image: 'pg:2'", None, first)) == KEPT
    assert sources(deploy(tmp_path, "image: 'pg:2'", [], first)) == {}


def test_a_service_that_runs_without_it_gets_it_only_with_new_tasks(tmp_path: Path) -> None:
    first = deploy(tmp_path, "image: pg", None)
    assert "the images of db can't be inspected" in first["Notes"]
    assert deploy(tmp_path, "image: pg", ["/data"], first)["Spec"] == first["Spec"]
    assert sources(deploy(tmp_path, "image: 'pg:2'", ["/data"], first)) == KEPT
