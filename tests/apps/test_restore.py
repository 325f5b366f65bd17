"""The shop comes back from its backup: one volume, the stack, and everything on new machines."""

import time
from pathlib import Path

import pytest

from tests.apps.client import writing
from tests.apps.images import IMAGES
from tests.apps.ledger import missing
from tests.apps.sites import Site
from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, STACK, STORES
from tests.support.cluster import CommandFailed, playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

# The database's volume is local, so that it has to return to its host; the other two are replicated.
SITE = Site(managers=1, changes={"volumes": {DB.name: {"driver": "local", "driver_opts": None}}})


def check(shop: Shop, original: Shop, backed_up: int) -> None:
    """Each store has all that it acknowledged before the backup, and the application runs."""
    for store in STORES:
        before = [each for each in original.ledger.entries(store.name) if each.answered < backed_up]
        assert before
        assert not missing(before, shop.stored(store))
    soon("web runs", lambda: len(shop.cluster.tasks_in(f"{STACK}_web", "running", "host1")) == 2)


def test_the_shop_comes_back(tmp_path: Path) -> None:
    (tmp_path / "pass").write_text("a long passphrase\n")
    store = (str(tmp_path / "repository"), "--passphrase-file", str(tmp_path / "pass"))
    with SITE.open() as original:
        original.shoal("backup", "setup", *store)
        original.await_writes()
        backed_up = time.time_ns()
        original.shoal("backup", "now")
    with playground(managers=0) as cluster:
        for image in IMAGES:
            cluster.load(image.archive())
        shop, address = Shop(cluster, {}), cluster.address("host1")
        said = shop.shoal("restore", "cluster", *store, "--advertise-addr", address, "--detach")
        assert f"{DB.full_name} host2 pending" in " ".join(shop.shoal("restore", "status").split())
        assert not cluster.tasks_in(DB.full_name, "running", "host1")
        join = next(line for line in said.splitlines() if "docker swarm join" in line)
        cluster.docker(*join.split()[1:], host="host2")
        shop.shoal("restore", "resume", "--repository", *store)
        check(shop, original, backed_up)
        assert shop.host(DB) == "host2"

        shop.shoal("backup", "setup", *store)
        beside = ("restore", "volume", DB.full_name, "--as", "beside")
        assert "complete" in shop.shoal(*beside)
        assert "beside" in cluster.docker("volume", "ls", "-q", host="host2").split()
        with pytest.raises(CommandFailed, match="Choose another name"):
            shop.shoal(*beside)

        with writing(cluster, shop.ledger):
            shop.await_writes()
        shop.docker("service", "rm", f"{STACK}_web", DB.full_name)
        assert shop.shoal("restore", "stack", STACK).count("the previous data") == len(STORES)
        check(shop, original, backed_up)
        assert shop.host(DB) == "host2"

        before = shop.task(DB)["ID"]
        assert "the previous data" in shop.shoal("restore", "volume", DB.full_name)
        assert shop.task(DB)["ID"] != before
        check(shop, original, backed_up)
