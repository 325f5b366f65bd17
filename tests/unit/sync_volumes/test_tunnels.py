"""A restarted shoald removes its predecessor's tunnels with the last volume, and not before."""

import asyncio
from types import SimpleNamespace

from cluster.volumes.sync import Twin
from worker.sync_volumes import tunnels


async def test_inherited_tunnels_go_with_the_last_volume_also_outside_of_a_cluster(monkeypatch):
    done = []

    async def carry(any_volume):
        done.append(any_volume)

    monkeypatch.setattr(tunnels, "remove_all", lambda: done.append("removed"))
    kept = tunnels.Tunnels(lambda: None, carry)
    kept.adopt(["one", "two"])
    await kept.release("one")
    assert done == []
    await kept.release("two")
    await kept.release("two")
    assert done == ["removed", False]


async def test_a_new_tunnel_outlasts_other_volumes_and_is_repaired_when_its_twin_changes(monkeypatch):
    done = []
    kernel = SimpleNamespace(open=lambda minor, twin: done.append(twin.key))
    monkeypatch.setattr(tunnels, "VolumeTunnels", lambda *place: kernel)
    monkeypatch.setattr(tunnels, "remove_all", lambda: done.append("removed"))
    kept = tunnels.Tunnels(lambda: ("a", 4789), lambda used: asyncio.sleep(0))
    await kept.open("one", 1000, Twin("b", key="old"))
    await kept.release("two")
    for key in ("old", "new", "new"):
        await kept.repair("one", 1000, Twin("b", key=key))
    assert done == ["old", "new"]


async def test_a_tunnel_is_not_dropped_from_a_device_that_is_being_removed(monkeypatch):
    done = []
    monkeypatch.setattr(tunnels, "VolumeTunnels", lambda *place: SimpleNamespace(drop=done.append))
    monkeypatch.setattr(tunnels, "remove_all", lambda: done.append("removed"))
    kept = tunnels.Tunnels(lambda: ("a", 4789), lambda used: asyncio.sleep(0))
    kept.adopt(["one"])
    await asyncio.gather(kept.release("one"), kept.drop(1001))
    assert done == ["removed"]
