"""Today's shoald boots on the disk that each release left, and all that is stored there can be used."""

import hashlib
import json
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT
from shoal.client.engine.requests import Engine
from tests.stored.machines import ANSWER, CONFIG, IMAGE, LOGGED, MANY, PORT, SECRET, Facts, Machine, machine
from tests.support.cluster import eventually
from tests.support.releases import RELEASES
from tests.support.shoal_command import shoal
from worker.replicated_volumes import disk

pytestmark = [
    pytest.mark.playground,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(disk.lacking()), reason="no disk images here"),
]

LOCKED = "d44a6e9-9285ce948-finalized"
RESTIC_SECONDS = 300
"""restic runs at low priority, so the tests beside this one slow it down the most."""


@pytest.fixture
def host(name: str) -> Iterator[Machine]:
    with machine(name) as booted:
        yield booted


@pytest.mark.parametrize("name", [*RELEASES, LOCKED])
def test_a_recorded_machine_works(host: Machine, tmp_path: Path) -> None:
    facts = host.facts()
    if facts.unlock_key:
        assert host.get("/info")["Swarm"]["LocalNodeState"] == "locked"
        host.docker("swarm", "unlock", stdin=facts.unlock_key)
    host.wait_ready(1)
    check_containers(host)
    check_services(host, facts)
    check_inventory(host, facts)
    check_images(host, facts, tmp_path)
    if facts.token:
        address = host.playground.host("host1").docker_host
        me = Engine(address, headers={"Authorization": f"Bearer {facts.token}"}).get("/shoal/whoami")
        assert (me["Name"], me["Role"]) == ("ann", "viewer")
    if facts.born_in >= 3:
        check_set_aside(host, facts, tmp_path)
        check_backups(host, facts)
    expected = PREVIOUS_FORMAT if facts.format == PREVIOUS_FORMAT else NEWEST_FORMAT
    assert host.get("/shoal/cluster/format")["Format"] == expected
    assert "Traceback" not in host.troubles()


def check_containers(host: Machine) -> None:
    eventually("`always` has started by itself", lambda: host.fetch("host1", PORT + 1) == ANSWER)
    api = host.client().api
    assert api.logs("stopped").decode().split() == [LOGGED]
    api.start("stopped")
    for path in ("/data/file", "/anonymous/file", "/file"):
        assert host.read("stopped", path) == path
    files = host.on_host('ls "$1/etc"', host.root_of("stopped")).split()
    assert {"kept", "removed"} & set(files) == {"kept"}
    assert api.inspect_container("stopped")["NetworkSettings"]["Networks"]["bridged"]["IPAddress"].startswith(
        "10.99."
    )


def check_services(host: Machine, facts: Facts) -> None:
    eventually("web answers", lambda: host.fetch("host1", PORT) == ANSWER)
    web = host.container_of("web")
    assert [host.read(web, path) for path in ("/run/secrets/key", "/page")] == [SECRET, CONFIG]
    if facts.born_in == 3:  # 0.2.0 gave a service without `restart` the condition none, as Compose does
        assert host.get("/services/blog_db")["Spec"]["TaskTemplate"]["RestartPolicy"]["Condition"] == "none"
        host.update("blog_db", "--force")
    for service in ("local", "replicated", "blog_db")[: facts.born_in]:  # each of these formats brought one
        container = host.container_of(service)
        assert host.read(container, "/data/file") == service
        host.write(container, "/data/new", "it is writable")
    if facts.born_in >= 4:
        blog = host.container_of("blog_db")
        assert host.read(blog, "/config/users") == "ann"
        assert "WORD=kept" in host.get(f"/containers/{blog}/json")["Config"]["Env"]
    if facts.born_in >= 6:
        host.container_of("pair_sidecar")
    status = host.on_host('cat "${1%/root}/status"', host.root_of(host.container_of("privileged")))
    capabilities = int(status.partition("CapEff:")[2].split()[0], 16)
    assert bool(capabilities >> 21 & 1) == (facts.born_in > 1), "CAP_SYS_ADMIN"


def check_inventory(host: Machine, facts: Facts) -> None:
    """Left out are the records that have moved into stacks, and the stack that expires after a year."""
    found = host.inventory()
    for kind, recorded in facts.inventory.items():
        lost = {name for name, _ in recorded.items() - found[kind].items()}
        assert [
            name for name in lost if not name.startswith("preview_") and "shoal.project" not in name
        ] == []


def check_images(host: Machine, facts: Facts, folder: Path) -> None:
    """The saved layers have their digests, so the image can be pushed and loaded."""
    image = "committed:1" if facts.born_in >= 2 else IMAGE
    (saved := folder / "saved.tar").write_bytes(b"".join(host.client().api.get_image(image)))
    with tarfile.open(saved) as archive:
        (manifest,) = json.load(archive.extractfile("manifest.json"))
        digests = [
            hashlib.sha256(archive.extractfile(name).read()).hexdigest() for name in manifest["Layers"]
        ]
    assert [f"sha256:{each}" for each in digests] == host.get(f"/images/{image}/json")["RootFS"]["Layers"]


def check_set_aside(host: Machine, facts: Facts, folder: Path) -> None:
    (aside,) = json.loads(shoal(host, "volume", "inspect", "copied"))[0]["SetAside"]
    exports = [("copied", "--set-aside", aside["ID"])]
    if facts.born_in >= 4:
        exports.append([name for name in facts.inventory["volumes"] if name.startswith("imported-before-")])
    for number, words in enumerate(exports):
        shoal(host, "volume", "export", *words, str(file := folder / f"{number}.tar"))
        with tarfile.open(file) as archive:
            assert [archive.extractfile(each).read() for each in archive if each.isfile()] == [b"earlier"]


def check_backups(host: Machine, facts: Facts) -> None:
    """The cluster still opens its own repository. From format 6 on, that backup builds on an earlier one."""
    before = host.container_of("blog_db")
    shoal(host, "restore", "volume", "blog_posts", f"--backup={facts.backups[-1]}", timeout=RESTIC_SECONDS)
    blog = eventually("blog_db is back", lambda: (now := host.container_of("blog_db")) != before and now)
    assert host.read(blog, "/data/file") == "backed up"
    if facts.born_in >= 6:
        numbers = host.on_host('cat "$1"/data/many/*', host.root_of(blog)).split()
        assert sorted(map(int, numbers)) == list(range(1, MANY + 1))
