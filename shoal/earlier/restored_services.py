"""In a cluster whose format has no deployments, a stack's restore writes its services one by one."""

from collections.abc import Callable, Mapping, Sequence

from cluster.api.deployments import WantedService
from cluster.api.spec_json import spec_json
from cluster.engine_json import Json
from shoal.backup.node import Manager


async def write_services(
    proxy: Manager,
    services: Sequence[WantedService],
    present: Mapping[str, Json],
    report: Callable[[str], None],
) -> None:
    """Create or update the services that differ from those `present`, by name. Raises ShoalError."""
    for service in services:
        spec, old = spec_json(service.spec), present.get(service.spec.name)
        if old is not None and old["Spec"] == spec:
            continue
        path = (
            f"/services/{old['ID']}/update?version={old['Version']['Index']}" if old else "/services/create"
        )
        headers = {"X-Registry-Auth": service.registry_auth} if service.registry_auth else {}
        await proxy.ask("POST", path, spec, headers=headers)
        report(f"{'updated' if old else 'created'} service {service.spec.name}")
