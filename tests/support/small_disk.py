"""A cluster of one node with a small disk, and a registry that has a new image for every numeric tag.

`python -m tests.support.small_disk MB` is that registry. Each image is busybox and MB megabytes of its own.
"""

import io
import random
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path

from aiohttp import web

from shoal.tools.demo.registry import ADDRESS
from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster, eventually, playground
from tests.support.images import busybox_rootfs
from tests.support.layers import MadeImage, make_image, make_tar, member
from worker.images.oci.digest import digest_of
from worker.images.oci.manifest import OCI_MANIFEST

HOST, REPOSITORY = "host1", f"{ADDRESS}/app"
_URL = "http://127.0.0.1:5000/v2/"


@contextmanager
def small_node(disk_mb: int, image_mb: int, *flags: str) -> Iterator[Cluster]:
    """Yield the cluster; its node's data root is a tmpfs."""
    with playground(hosts=1, managers=0, daemon_args=flags) as cluster:
        place = cluster.playground
        place.stop_daemon(HOST)
        mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mb}m,mode=711", "tmpfs"]
        assert place.run(HOST, [*mount, str(place.host(HOST).data)]).returncode == 0
        place.restart_daemon(HOST)
        with place.popen(CLIENT, [sys.executable, "-m", __name__, str(image_mb)]) as registry:
            try:
                cluster.docker("swarm", "init", "--advertise-addr", cluster.address(HOST))
                eventually("the registry", lambda: cluster.from_client("curl", "-fs", _URL).returncode == 0)
                yield cluster
            finally:
                registry.kill()


def free_mb(cluster: Cluster) -> int:
    """Return the free megabytes of the node's disk."""
    data = str(cluster.playground.host(HOST).data)
    return int(cluster.playground.run(HOST, ["df", "-m", "--output=avail", data]).stdout.split()[-1])


def forget(cluster: Cluster, tag: int) -> None:
    """Delete an image from the registry."""
    assert cluster.from_client("curl", "-fsX", "DELETE", f"{_URL}app/manifests/{tag}").returncode == 0


def _registry(megabytes: int) -> web.Application:
    base = io.BytesIO()
    with tempfile.TemporaryDirectory() as folder, tarfile.open(fileobj=base, mode="w") as archive:
        archive.add(busybox_rootfs(Path(folder) / "root"), ".")
    tags: dict[str, int] = {}
    deleted: set[int] = set()

    @lru_cache(2)
    def image(tag: int) -> MadeImage:
        own = make_tar(member("own", random.Random(tag).randbytes(megabytes << 20)))
        made = make_image([base.getvalue(), own], "none")
        tags.update(dict.fromkeys(map(digest_of, (made.manifest, made.config, *made.blobs)), tag))
        return made

    async def answer(request: web.Request) -> web.Response:
        name = request.match_info.get("name", "")
        tag = int(name) if name.isdigit() else tags.get(name)
        if tag is None or tag in deleted:
            return web.json_response({}, status=404 if name else 200)
        if request.method == "DELETE":
            deleted.add(tag)
        made = image(tag)
        if request.match_info["kind"] == "manifests":
            headers = {"Content-Type": OCI_MANIFEST, "Docker-Content-Digest": digest_of(made.manifest)}
            return web.Response(body=made.manifest, headers=headers)
        return web.Response(body=next(each for each in (made.config, *made.blobs) if digest_of(each) == name))

    app = web.Application()
    app.router.add_get("/v2/", answer)
    app.router.add_route("*", "/v2/app/{kind}/{name}", answer)
    return app


if __name__ == "__main__":
    web.run_app(_registry(int(sys.argv[1])), port=5000, print=None, access_log=None)
