"""A step holds a spec, a login and a secret's data, and no route shows them."""

import base64
import re

from manager.api.routes import ROUTES
from tests.unit.deployments.live import Live, service

SECRET = base64.b64encode(b"the data").decode()
LOGIN = base64.urlsafe_b64encode(b'{"username": "ann", "password": "hunter2"}').decode()
VALUE = "a-value-of-a-variable"
ENDLESS = re.compile("/(events|logs|terminal)$")
NAMES = {"stack": "shop", "number": "2"}


async def test_no_route_shows_what_a_step_is_to_write(live: Live) -> None:
    await live.deploy(service("web"))
    await live.depose()
    web = service("web", Container={"Env": [f"KEY={VALUE}"]}, RegistryAuth=LOGIN)
    shown = [await live.post(web, Secrets=[{"Name": "shop_key", "Data": SECRET}])]
    stored = b"".join(live.store.snapshot())
    assert all(each.encode() in stored for each in (SECRET, VALUE))
    for route in ROUTES:
        if route.method == "GET" and not ENDLESS.search(route.path):
            path = re.sub(r"\{(\w+)[^}]*\}", lambda match: NAMES.get(match[1], "shop_web"), route.path)
            shown.append(await live.api("GET", path))
    assert "KEY" in str(shown[1:]), "the plan names the variable"
    assert [each for each in (SECRET, "the data", LOGIN, "hunter2", VALUE) if each in str(shown)] == []
