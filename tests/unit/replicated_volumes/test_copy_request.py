"""What the managers note when a node asks for a volume's content."""

from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from cluster.errors import Unavailable
from cluster.objects import ReplicatedVolume
from manager.api.access import ACCESS
from manager.replicated_volumes import decide
from manager.replicated_volumes.transfers import Transfers
from manager.rpc.storage.replicated_volumes import SESSIONS, TRANSFERS, copy
from manager.store import Store, View
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer


async def test_a_node_whose_copy_never_counted_still_removes_its_folder() -> None:
    store = Store(ManualClock())
    LocalProposer(store)
    volume = ReplicatedVolume(id="data", node_id="a", folders=("a",), receivers=("b",))
    await store.update(lambda tx: tx.create(volume))

    async def confirmed() -> View:
        return store.view()

    app = web.Application()
    app[ACCESS] = cast(Any, SimpleNamespace(store=store, leading=lambda: True, confirmed=confirmed))
    app[SESSIONS] = cast(Any, lambda: SimpleNamespace(tell=lambda node_id, message: False))
    app[TRANSFERS] = Transfers(Random(1))
    request = make_mocked_request("GET", "/copy?volume=data&from=a", app=app, match_info={"node_id": "b"})
    with pytest.raises(Unavailable, match="not connected"):
        await copy(request)

    known = store.view().get(ReplicatedVolume, "data")
    assert known is not None
    duty = decide.assignment(store.view(), decide.removed(known), "b")
    assert duty is not None
    assert duty.removed
