"""What registries, their token servers and mirrors are asked, and what they are shown."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.errors import ShoalError
from tests.fakes.registry import FakeRegistry, FakeResponse, Registries, Request
from tests.support.instant_clock import InstantClock
from tests.support.layers import make_image, make_tar, member
from worker.images.distribution.auth import RegistryAuth
from worker.images.errors import AccessDenied, ManifestUnknown, RegistryError
from worker.images.oci.digest import digest_of
from worker.images.store import ImageStore

pytestmark = pytest.mark.host
ALICE = RegistryAuth("alice", "secret")
MADE = make_image([make_tar(member("f", b"x"))])
NAME = "home.test/app:1"


@pytest.fixture
def home() -> FakeRegistry:
    made = FakeRegistry("home.test", "https", login=("alice", "secret"), token_auth=True)
    made.put_image("app", "1", MADE)
    return made


@pytest.fixture
def other() -> FakeRegistry:
    return FakeRegistry("other.test", "https", token_auth=True)


@pytest.fixture
def hub() -> FakeRegistry:
    return FakeRegistry("registry-1.docker.io", "https")


@pytest.fixture
async def store(
    tmp_path: Path, home: FakeRegistry, other: FakeRegistry, hub: FakeRegistry
) -> AsyncIterator[ImageStore]:
    network = Registries(home, other, hub)
    store = ImageStore(tmp_path, transport=network, clock=InstantClock(), mirrors=["https://other.test"])
    await store.open()
    yield store
    await store.close()


def moved(url: str) -> FakeResponse:
    return FakeResponse(307, headers={"Location": url})


async def test_a_login_asks_for_no_repository(store: ImageStore, home: FakeRegistry) -> None:
    home.fault = lambda request: FakeResponse(403) if "scope" in request.url else None
    await store.login("home.test", ALICE)
    assert home.count("/token") == 1


@pytest.mark.parametrize("status", [401, 403, 404])
@pytest.mark.parametrize(
    "body",
    [b'{"errors":[{"code":"DENIED","message":"no billing"}]}', b'{"details":"no billing"}', b"no billing"],
)
async def test_the_token_servers_reason(
    store: ImageStore, home: FakeRegistry, status: int, body: bytes
) -> None:
    refusal = FakeResponse(status, body, {"Content-Type": "text/plain"})
    home.fault = lambda request: refusal if request.path == "/token" else None
    with pytest.raises(ShoalError, match="no billing") as caught:
        await store.pull(NAME, auth=ALICE)
    assert "password" not in str(caught.value)


async def test_what_is_known_takes_one_head(store: ImageStore, home: FakeRegistry) -> None:
    first = await store.pull(NAME, auth=ALICE), await store.resolve(NAME, ALICE)
    home.requests.clear()
    assert (await store.pull(NAME, auth=ALICE), await store.resolve(NAME, ALICE)) == first
    assert {each.method for each in home.requests if each.path != "/token"} == {"HEAD"}
    with pytest.raises(ShoalError, match="unauthorized"):
        await store.resolve(NAME)
    with pytest.raises(ManifestUnknown, match="does not match the specified platform"):
        await store.pull(NAME, auth=ALICE, platform="linux/s390x")
    digest = home.put_image("app", "1", make_image([make_tar(member("f", b"y"))]))
    assert (await store.resolve(NAME, ALICE)).descriptor.digest == digest


async def test_a_redirect_to_a_registry_that_wants_a_token(
    store: ImageStore, home: FakeRegistry, other: FakeRegistry
) -> None:
    other.put_image("app", "1", MADE)
    other.token = "other-token"

    def send_on(request: Request) -> FakeResponse | None:
        known = request.headers.get("Authorization") == "Bearer good-token"
        return moved(f"https://other.test{request.path}") if known else None

    home.fault = send_on
    assert (await store.pull(NAME, auth=ALICE)).id == MADE.id
    assert {each.headers.get("Authorization") for each in other.requests} == {None, "Bearer other-token"}
    assert not any("alice" in each.url for each in other.requests)
    assert not any(each.headers.get("Authorization") == "Bearer other-token" for each in home.requests)


async def test_a_token_server_that_redirects(
    store: ImageStore, home: FakeRegistry, other: FakeRegistry
) -> None:
    def to(host: str) -> None:
        home.fault = lambda request: (
            moved(request.url.replace("https://home.test", host) + "&moved=1")
            if request.path == "/token" and "moved" not in request.url
            else None
        )

    to("https://home.test")
    await store.login("home.test", ALICE)
    to("https://other.test")
    await store.pull(NAME, auth=ALICE)
    assert [each.headers for each in other.requests] == [{}]
    with pytest.raises(RegistryError, match="not shown the credentials"):
        await store.login("home.test", ALICE)
    with pytest.raises(RegistryError, match="not shown the credentials"):
        await store.pull(NAME, auth=RegistryAuth(identity_token="refresh"))
    to("http://home.test")
    with pytest.raises(RegistryError, match="not HTTPS"):
        await store.pull(NAME, auth=ALICE)
    assert len(other.requests) == 1


async def test_a_refused_push_speaks_of_pushing(store: ImageStore, home: FakeRegistry) -> None:
    await store.pull(NAME, auth=ALICE)
    home.fault = lambda request: FakeResponse(403) if request.method in ("POST", "PUT") else None
    with pytest.raises(AccessDenied, match=r"^push access denied for home\.test/app"):
        await store.push(NAME, ALICE)


@pytest.mark.parametrize("lacking", [MADE.config, MADE.blobs[0]], ids=["config", "layer"])
async def test_a_mirror_that_lacks_a_part(
    store: ImageStore, other: FakeRegistry, hub: FakeRegistry, lacking: bytes
) -> None:
    other.put_image("library/app", "1", MADE)
    del other.blobs[digest_of(lacking)]
    hub.fault = lambda _: FakeResponse(503)
    with pytest.raises(ManifestUnknown, match="not found"):
        await store.pull("app:1")
    hub.fault = None
    hub.put_image("library/app", "1", MADE)
    assert (await store.pull("app:1")).id == MADE.id
