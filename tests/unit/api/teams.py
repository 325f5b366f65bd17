"""Two teams on one cluster: ann deploys the stack a, bob the stack b."""

from typing import Any

from cluster.rbac import CALLER, Caller, UserRole
from cluster.values.stack_label import STACK
from tests.unit.api.manager import Api


def as_(name: str, role: UserRole, *stacks: str) -> dict[str, str]:
    return {CALLER: Caller(name, role, stacks).header()}


ANN, BOB = as_("ann", UserRole.DEPLOYER, "a"), as_("bob", UserRole.DEPLOYER, "b")
DORA, OLGA = as_("dora", UserRole.DEPLOYER), as_("olga", UserRole.OPERATOR)
ADMIN: dict[str, str] = {}


async def two_teams(api: Api) -> None:
    for name, stack in (("ann", "a"), ("bob", "b")):
        await api.ok("POST", "/shoal/users/create", {"Name": name, "Role": "deployer", "Stacks": [stack]})
    await api.ok("POST", "/networks/create", {"Name": "proxy", "Labels": {"shoal.shared": "true"}})


def service(name: str, labels=None, task=None, ports=(), stack="", **container: Any) -> dict[str, Any]:
    """A service of the stack whose name stands before the first underscore."""
    return {
        "Name": name,
        "Labels": {STACK: stack or name.partition("_")[0], **(labels or {})},
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1", **container}, **(task or {})},
        "EndpointSpec": {"Ports": list(ports)},
    }


def payload(name: str, stack: str, data: str = "eA==", **labels: str) -> dict[str, Any]:
    return {"Name": name, "Labels": {STACK: stack, **labels}, "Data": data}


def volume(source: str, driver: str = "", labels=None, **options: str) -> dict[str, Any]:
    given = {"DriverConfig": {"Name": driver, "Options": options}, "Labels": labels or {}}
    return {"Type": "volume", "Source": source, "Target": "/d", "VolumeOptions": given}


def route(host: str, path: str = "/") -> dict[str, str]:
    return {"shoal.http.host": host, "shoal.http.path": path, "shoal.http.port": "80"}


def secret(name: str) -> dict[str, Any]:
    return {"SecretName": name, "SecretID": "", "File": {"Name": "k", "Mode": 292}}


async def create(api: Api, body: dict[str, Any], who: dict[str, str], kind: str = "services") -> str:
    """Return the refusal; "" if it is made."""
    status, said = await api("POST", f"/{kind}/create", body, **who)
    assert status < 500, said
    return "" if status == 201 else said["message"]


async def update(api: Api, name: str, who: dict[str, str], change) -> str:
    """Change a service's specification in place; return the refusal, or ""."""
    found = await api.ok("GET", f"/services/{name}")
    change(found["Spec"])
    path = f"/services/{name}/update?version={found['Version']['Index']}"
    status, said = await api("POST", path, found["Spec"], **who)
    return "" if status == 200 else said["message"]


def scale(spec: dict[str, Any]) -> None:
    spec["Mode"] = {"Replicated": {"Replicas": 3}}
    spec["TaskTemplate"]["ForceUpdate"] = 1


def new_image(spec: dict[str, Any]) -> None:
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:2"
