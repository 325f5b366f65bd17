"""A shop on local volumes gets replicated ones, with a fault amid each store's conversion."""

import pytest

from shoal.tools.demo.base_images import POSTGRES
from tests.apps.events import drain
from tests.apps.faults import MIB, daemon_killed, full_disk, load_table, slow_link, used
from tests.apps.sites import ON_WORKERS, Site, volumes
from tests.apps.stack import TIMEOUT_SECONDS, Shop
from tests.apps.stores import DB, REDIS, REVIEWS, STORES, Store
from tests.support.cluster import CommandFailed, eventually

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]

MANAGER, OWNER = "host1", "host2"
SITE = Site(managers=1, first=OWNER, changes=ON_WORKERS | volumes("local"), disk="4G")


def add_ballast(shop: Shop, store: Store, mebibytes: int) -> None:
    shop.cluster.docker(
        *("run", "--rm", "--pull=never", f"--volume={store.full_name}:/data", POSTGRES.reference),
        *("sh", "-c", f"head -c {mebibytes * MIB} /dev/urandom >/data/ballast"),
        host=OWNER,
    )


def convert(shop: Shop, store: Store) -> None:
    shop.shoal("volume", "convert", store.full_name)


def kill_amid_conversion(shop: Shop, store: Store, victim: str) -> None:
    """Kill a shoald once some of the data is in its new place. The command says which."""
    goal = used(shop, OWNER) + 32 * MIB
    with shop.start_shoal("volume", "convert", store.full_name) as command:
        try:
            eventually("data is copied", lambda: used(shop, OWNER) > goal, TIMEOUT_SECONDS, 0.01)
            with daemon_killed(shop, victim):
                said = command.communicate(timeout=TIMEOUT_SECONDS)[1].decode()
        finally:
            command.kill()
    assert command.returncode, "the conversion has ended before the fault"
    assert victim in said  # the manager's name is in the path of its socket
    assert "Traceback" not in said


def test_volumes_are_converted_whole_despite_a_full_disk_killed_daemons_and_a_slow_link(shop: Shop) -> None:
    shop.changes = ON_WORKERS
    with pytest.raises(CommandFailed, match="volume convert"):
        shop.deploy()
    shop.verify()

    # Enough data that a conversion can be hit, and that the slow link could not carry it in time.
    load_table(shop, 300)
    shop.scale(0)
    add_ballast(shop, REDIS, 300)
    add_ballast(shop, REVIEWS, 30)
    with full_disk(shop, OWNER), pytest.raises(CommandFailed, match=r"(?i)space|full"):
        convert(shop, DB)
    kill_amid_conversion(shop, DB, OWNER)
    kill_amid_conversion(shop, REDIS, MANAGER)
    with slow_link(shop, OWNER, "1mbit"):
        convert(shop, REVIEWS)

    for store in STORES:  # again, or for the first time
        convert(shop, store)
    shop.deploy()
    shop.scale(1)
    shop.verify()
    drain(shop, OWNER)
    shop.verify()
