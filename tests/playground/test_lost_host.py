"""The tutorial's shop runs on one host, which is destroyed. It comes back by docs/how-to/disasters.md."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from shoal.tools.demo.offline import supply
from tests.manual.blocks import ROOT, TUTORIAL, blocks
from tests.manual.reader import outside
from tests.support.cluster import playground
from tests.support.haproxy import daemon_with_haproxy

pytestmark = [pytest.mark.playground, pytest.mark.timeout(900)]


def commands(page: str, beginning: str) -> str:
    """Return a block that another test types, too. `block` would claim it for this test alone."""
    (text,) = (each.text for each in blocks(page) if each.text.startswith(beginning))
    return text


def test_the_shop_serves_its_orders_again_after_its_only_host_is_lost(tmp_path: Path) -> None:
    restore = commands("docs/how-to/disasters.md", "sudo shoal restore cluster /mnt/backups/shoal \\")
    with (
        daemon_with_haproxy() as daemon,
        playground(hosts=1, managers=1, daemon=daemon) as cluster,
        closing(outside(cluster.playground, tmp_path)) as reader,
    ):
        supply(cluster.playground)
        reader.run(f'ln -s {ROOT}/examples .; export TMPDIR={tmp_path}; eval "$(shoal playground env host1)"')
        for beginning in ("folder=$(mktemp -d)", "shoal ingress enable", "visit()"):
            reader.run(commands(TUTORIAL, beginning))
        reader.run(
            "shoal playground exec host1 -- shoal deploy -f $folder/compose.yml -y --resolve-image never"
        )
        reader.run("visit host1 /orders/1 -X POST; visit host1 /orders/2 -X POST")
        reader.run(commands(TUTORIAL, "openssl rand -hex 16 > backup.pass"))

        cluster.playground.kill("host1")
        shutil.rmtree(cluster.playground.host("host1").data)
        cluster.playground.start("host1")
        supply(cluster.playground)  # a real host pulls the public images again

        reader.run("cp backup.pass repository.pass")
        reader.run(restore.removeprefix("sudo ").replace("/mnt/backups/shoal", "$folder/backups"))
        assert "<p>Orders: 2, 1</p>" in reader.run("visit host1 / --retry 99")
        assert "<p>Orders: 3, 2, 1</p>" in reader.run("visit host1 /orders/3 -X POST; visit host1 /")
