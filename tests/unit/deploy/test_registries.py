"""What a deployment asks registries, with which login, and when their answer stops it."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.errors import ERROR_CODE, NotFound
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.requests import Engine, Json
from shoal.deploy.registries import Registries
from tests.fakes.engine_api import FakeEngine, serve
from worker.images.errors import AccessDenied, ManifestUnknown

IMAGE, BY_DIGEST = "r.test/app:1", "r.test/app@sha256:" + "2" * 64
PATH = f"/distribution/{IMAGE}/json"
MANIFEST = {"Descriptor": {"digest": "sha256:1"}, "Platforms": [{"architecture": "arm64", "os": "linux"}]}


class User:
    """Is logged in at r.test."""

    def __init__(self, folder: Path, fake: FakeEngine) -> None:
        auths = {"r.test": {"auth": base64.b64encode(b"ann:pw").decode()}}
        (folder / "config.json").write_text(json.dumps({"auths": auths}))
        self.fake, self.engine, self.credentials = (
            fake,
            Engine(f"unix://{folder}/e.sock"),
            Credentials(folder),
        )
        self.warnings: list[str] = []
        self.engine.on_warning = self.warnings.append
        self.registries = Registries(self.engine, self.credentials, ask=True)
        fake.on("GET", "/tasks", [])

    def pin(self, image: str = IMAGE, kept: str = "") -> Json:
        template: Json = {"ContainerSpec": {"Image": image}, "Placement": {"MaxReplicas": 1}}
        self.registries.pin({"TaskTemplate": template}, "", kept)
        return template

    def registry_fails(self, image: str, status: int, code: str) -> None:
        self.fake.headers[ERROR_CODE] = code
        self.fake.on("GET", f"/distribution/{image}/json", (status, "no"))


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with serve(tmp_path / "e.sock") as fake:
        yield User(tmp_path, fake)


def test_a_public_image_is_asked_for_once_and_pulled_on_the_account(user: User) -> None:
    user.fake.on("GET", PATH, MANIFEST)
    for _ in range(2):
        assert user.pin() == {
            "ContainerSpec": {"Image": f"{IMAGE}@sha256:1"},
            "Placement": {"MaxReplicas": 1, "Platforms": [{"Architecture": "arm64", "OS": "linux"}]},
        }
    (call,) = user.fake.asked("GET", PATH)
    assert call.headers["X-Registry-Auth"] == user.registries.login(IMAGE) != ""
    assert not user.registries.login("other.test/app:1")


def test_an_expired_login_does_not_keep_a_public_image_away(user: User) -> None:
    def answer(value: object) -> object:
        return lambda call: (401, "expired") if "X-Registry-Auth" in call.headers else value

    user.fake.on("GET", PATH, answer(MANIFEST))
    user.fake.on("GET", "/shoal/distribution/volumes", answer(["/data"]))
    assert user.registries.volumes(IMAGE, never=False) == ["/data"]
    assert user.pin()["ContainerSpec"]["Image"] == f"{IMAGE}@sha256:1"
    assert not user.registries.login(IMAGE)
    assert user.warnings == [f"warning: image {IMAGE} is pulled without your login: expired"]


@pytest.mark.parametrize("image", [IMAGE, BY_DIGEST])
def test_a_new_image_that_does_not_exist_stops_the_deployment(user: User, image: str) -> None:
    user.registry_fails(image, 404, ManifestUnknown.error_code)
    waiting = {"Status": {"State": "preparing"}, "Spec": {"ContainerSpec": {"Image": image}}}
    user.fake.on("GET", "/tasks", [waiting])
    with pytest.raises(NotFound, match=f"^image {image} does not exist.*Nothing was changed"):
        user.pin(image)


@pytest.mark.parametrize("where", ["the manager", "a task", "the service"])
def test_an_image_that_was_loaded_by_hand_needs_no_registry(user: User, where: str) -> None:
    user.registry_fails(IMAGE, 404, ManifestUnknown.error_code)
    if where == "the manager":
        user.fake.on("GET", f"/images/{IMAGE}/json", {})
    if where == "a task":
        running = {"Status": {"State": "running"}, "Spec": {"ContainerSpec": {"Image": IMAGE}}}
        user.fake.on("GET", "/tasks", [running])
    assert user.pin(kept=IMAGE if where == "the service" else "")["ContainerSpec"]["Image"] == IMAGE
    assert "could not be pinned" in user.warnings[0]


@pytest.mark.parametrize(("status", "code"), [(500, "other"), (404, AccessDenied.error_code), (404, "other")])
def test_a_registry_that_cannot_tell_is_one_warning(user: User, status: int, code: str) -> None:
    user.registry_fails(IMAGE, status, code)
    assert user.pin() == user.pin()
    assert user.warnings == [
        f"warning: image {IMAGE} could not be pinned to a digest, so the managers will try to pin it: no"
    ]
