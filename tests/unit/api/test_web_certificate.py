"""The leader gives a manager's shoald the certificate for its web port, unless a team may read the key."""

from base64 import b64encode

import pytest

from cluster.objects import Secret
from cluster.rbac import CERTIFICATE_OF
from cluster.spec import SecretSpec
from cluster.values.stack_label import STACK
from tests.compatibility.routes import node_app, routes_of
from tests.support.certificates import certificate
from tests.unit.api.manager import Api

PATH, HOST = "/shoal/certificates/web", "shoal.apps.example.org"


def test_no_client_can_ask() -> None:
    assert f"GET {PATH}" not in routes_of(node_app())


@pytest.mark.parametrize("labels", [{}, {CERTIFICATE_OF: "shop"}, {STACK: "shop"}])
async def test_only_a_key_that_no_stack_has_is_given(api: Api, labels: dict[str, str]) -> None:
    assert await api.ok("GET", PATH) == {}
    await api.ok("POST", "/shoal/ingress/update", {"Domain": "apps.example.org"})
    assert await api.ok("GET", PATH) == {"Host": HOST, "Reason": ""}
    bundle = certificate(HOST, api.manager.clock.now())
    spec = SecretSpec(name=f"acme.{HOST}", labels=labels, data=b64encode(bundle.encode()).decode())
    await api.put(Secret(id="s", spec=spec))
    assert (await api.ok("GET", PATH)).get("Bundle") == (None if labels else bundle)
