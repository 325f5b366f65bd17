"""A restored stack uses the present content of its secrets and configs."""

from typing import cast

import pytest

from shoal.backup.restoring.stack import restore_stack
from shoal.daemon.manager.proxy import ManagerProxy
from tests.unit.api.manager import Api
from tests.unit.api.proxy import Proxy


@pytest.mark.parametrize("kind", ["Secret", "Config"])
@pytest.mark.parametrize("rotated", [True, False])
async def test_a_restore_does_not_undo_a_rotation(api: Api, kind: str, rotated: bool) -> None:
    proxy, path = Proxy(api), f"/{kind.lower()}s"
    labels = {"com.docker.stack.namespace": "shop"}
    made = await proxy.call("POST", f"{path}/create", {"Name": "key", "Data": "b25l", "Labels": labels})
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
    container = {"Image": "db", f"{kind}s": [{f"{kind}ID": made["ID"], f"{kind}Name": "key", "File": file}]}
    task = {"ContainerSpec": container, "Placement": {}}
    spec = {"Name": "shop_db", "Labels": labels, "TaskTemplate": task}
    await proxy.call("POST", "/services/create", spec)
    backed_up = api.manager.store.view()
    if rotated:
        await proxy.call("POST", f"/shoal{path}/{made['ID']}/versions", {"Data": "dHdv"})

    said: list[str] = []
    await restore_stack(cast(ManagerProxy, proxy), backed_up, "shop", said.append)

    present = {each["Spec"]["Name"]: each["ID"] for each in await proxy.call("GET", path)}
    assert present.keys() == ({"key", "key.1"} if rotated else {"key"})
    service = await proxy.call("GET", "/services/shop_db")
    assert service["Spec"]["TaskTemplate"]["ContainerSpec"][f"{kind}s"][0][f"{kind}ID"] == present["key"]
    told = f"{kind.lower()} key was replaced since the backup, and keeps its current content"
    assert said == ([told] if rotated else [])


@pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning")  # by the test's own client
async def test_a_stack_that_is_too_large_for_one_release_is_restored(api: Api) -> None:
    proxy, names = Proxy(api), {f"shop_{number}" for number in range(24)}
    task = {"ContainerSpec": {"Image": "web", "Env": [f"{name}={'x' * 100_000}" for name in "AB"]}}
    for name in names:
        spec = {"Name": name, "Labels": {"com.docker.stack.namespace": "shop"}, "TaskTemplate": task}
        await proxy.call("POST", "/services/create", spec)
    backed_up = api.manager.store.view()
    for name in names:
        await api.ok("DELETE", f"/services/{name}")

    await restore_stack(cast(ManagerProxy, proxy), backed_up, "shop", lambda _: None)

    assert {each["Spec"]["Name"] for each in await proxy.call("GET", "/services")} == names
    assert not (await proxy.call("GET", "/shoal/stacks/shop/deployments"))["Releases"]
