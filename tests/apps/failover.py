"""Going back to a copy: what is missing, what the user is told of it, and getting it back."""

import io
import sqlite3
import tarfile
import tempfile
import time
from contextlib import closing
from pathlib import Path

import pytest

from cluster.extensions.failover import LABEL
from cluster.seams import SECOND
from cluster.values.timestamps import parse_timestamp
from tests.apps.ledger import Entry, missing
from tests.apps.stack import Shop, soon
from tests.apps.stores import REVIEWS, STORES, Store
from tests.support.cluster import CommandFailed

SHORT_DELAY_SECONDS = 10
_RENEWALS_SECONDS = 12
"""Time for two renewals of a lease; no command shows which delay a node counts on."""


def set_delay(shop: Shop, delay: str) -> None:
    """Give the stores another failover delay. Their node hears of it when it next renews its leases."""
    _update(shop, f"--label-add={LABEL}={delay}")
    time.sleep(_RENEWALS_SECONDS)


def reset_delay(shop: Shop) -> None:
    """Give the stores the default failover delay again."""
    _update(shop, f"--label-rm={LABEL}")


def _update(shop: Shop, option: str) -> None:
    for store in STORES:
        shop.docker("service", "update", "--detach", "--no-resolve-image", option, store.full_name)


def copied_amid_writes(shop: Shop) -> None:
    """Wait until each store's copy has some of the ledger's writes, and lacks others."""
    shop.await_copies(max(shop.ledger.entries(store.name)[0].answered for store in STORES))
    shop.await_writes()


def told_losses(shop: Shop, lost_host: str) -> dict[Store, list[Entry]]:
    """Wait until the stores go on elsewhere. Returns what each lacks: only what the user is told of."""
    shop.await_writes(*shop.others(lost_host))
    both = shop.two_writers()
    assert not both, "\n".join(both)
    losses = {store: shop.lost(store) for store in STORES}
    for store, lost in losses.items():
        failover = shop.volume(store)["Failovers"][-1]
        assert (failover["From"], failover["AcknowledgedAt"]) == (lost_host, None)
        begin, end = parse_timestamp(failover["MissingFrom"]), parse_timestamp(failover["MissingUntil"])
        if lost:
            early, late = begin - min(each.answered for each in lost), max(each.sent for each in lost) - end
            assert early <= 0, f"{store.name} lacks writes from {early / SECOND} s before: {failover}"
            assert late <= 0, f"{store.name} lacks writes until {late / SECOND} s after: {failover}"
        assert failover["Message"] in " ".join(shop.shoal("service", "explain", store.full_name).split())
    assert any(losses.values()), "no copy lacked anything, so this shows nothing"
    return losses


def get_back(shop: Shop, losses: dict[Store, list[Entry]]) -> None:
    """With the lost node back: its data is set aside, can be read, and becomes the present data again."""
    kept = {store: _set_aside(shop, store, "From") for store in STORES}
    with pytest.raises(CommandFailed, match="failed over"):
        shop.shoal("cluster", "health")
    assert "failed over" in shop.shoal("top", "--once")
    assert not missing(losses[REVIEWS], _reviews_set_aside(shop, kept[REVIEWS]))
    reset_delay(shop)
    shop.scale(0)
    meanwhile = {}
    for store in STORES:
        entries = shop.ledger.entries(store.name)
        meanwhile[store] = [each for each in entries if each.instance == entries[-1].instance]
        shop.ledger.write_off(meanwhile[store])
        shop.shoal("restore", "set-aside", store.full_name, kept[store])
        shop.shoal("volume", "acknowledge", store.full_name)
        assert "failover" not in [each["Kind"] for each in shop.volume(store)["Problems"]]
    shop.scale(1)
    shop.verify()
    # What was written to the copy meanwhile is set aside in its turn.
    assert not missing(meanwhile[REVIEWS], _reviews_set_aside(shop, _set_aside(shop, REVIEWS, "To")))


def _set_aside(shop: Shop, store: Store, side: str) -> str:
    """Wait until the node that the last failover went `From` or `To` has set data aside; returns its id."""
    failover = shop.volume(store)["Failovers"][-1]

    def kept() -> list[str]:
        return [
            each["ID"]
            for each in shop.volume(store)["SetAside"]
            if each["Node"] == failover[side]
            and parse_timestamp(each["Time"]) >= parse_timestamp(failover["Time"])
        ]

    return soon(f"the data of {store.name} on {failover[side]} is set aside", kept)[-1]


def _reviews_set_aside(shop: Shop, id: str) -> set[int]:
    return reviews_in(shop.shoal_bytes("volume", "export", REVIEWS.full_name, "--set-aside", id))


def reviews_in(archive: bytes) -> set[int]:
    """Return the numbers in an export of the reviews' volume, once it is found undamaged."""
    with tempfile.TemporaryDirectory() as folder, tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            if member.isfile() and (content := tar.extractfile(member)):
                Path(folder, Path(member.name).name).write_bytes(content.read())
        with closing(sqlite3.connect(Path(folder, "reviews.db"))) as database:
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            return {number for (number,) in database.execute("SELECT number FROM reviews")}


def outlast_delay() -> None:
    """Let a fault last three times as long as the short delay."""
    time.sleep(3 * SHORT_DELAY_SECONDS)
