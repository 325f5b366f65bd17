"""A restarted shoald removes its predecessor's tunnels with the last volume, and not before."""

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
