"""A stack gets its definitions back through the API, which checks and audits them like any others."""

import json
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from cluster.api.spec_json import spec_json
from cluster.objects import Config, Network, Secret, Service
from cluster.values.logins import bound
from manager.orchestrator.rollout import as_good
from manager.store import View
from manager.store.tables import references, stack_of
from manager.versions.payloads import OF
from shoal.backup.node import Manager

_PATHS: dict[Any, str] = {Network: "/networks", Secret: "/secrets", Config: "/configs"}


async def restore_stack(proxy: Manager, state: View, stack: str, report: Callable[[str], None]) -> None:
    """Give the stack's services the specs in `state`, and create what they lack. Raises ShoalError.

    Networks, secrets and configs that exist stay as they are.
    """
    services = [service for service in state.all(Service) if stack_of(service) == stack]
    used = {id for each in services for id in references(each.spec.task_template, each.spec.networks or ())}
    ids: dict[str, str] = {}
    for kind, path in _PATHS.items():
        listed = await proxy.call("GET", path)
        present = {each.get("Spec", each)["Name"]: each.get("ID") or each["Id"] for each in listed}
        objects: list[Any] = list(state.all(kind))
        for old in objects:
            name, newest = old.spec.name, (old.spec.labels or {}).get(OF)
            # The id alone won't do: a secret that was rotated since keeps it, as an old version.
            if present.get(name) == old.id or (old.id not in used and (newest or stack_of(old) != stack)):
                continue
            if name not in present:
                created = await proxy.call("POST", f"{path}/create", spec_json(old.spec))
                present[name] = created.get("ID") or created["Id"]
                report(f"created {old.kind} {name}")
            elif kind is not Network:
                report(f"{old.kind} {name} was replaced since the backup, and keeps its present content")
            ids[old.id] = present[name]
    running = {each["Spec"]["Name"]: each for each in await proxy.call("GET", "/services")}
    for service in services:
        name, now = service.spec.name, running.get(service.spec.name)
        if now is not None and now["ID"] == service.id and now["Version"]["Index"] == service.version:
            continue
        good = as_good(service, service.last_good) if service.last_good else service
        spec = service.last_good.spec if service.last_good else service.spec
        login = bound(good.login, spec.task_template.image)
        text = json.dumps(spec_json(replace(spec, name=name)))
        for old_id, new_id in ids.items():
            text = text.replace(f'"{old_id}"', f'"{new_id}"')
        wanted = json.loads(text)
        if now is not None and now["Spec"] == wanted:
            continue
        path = (
            f"/services/{now['ID']}/update?version={now['Version']['Index']}" if now else "/services/create"
        )
        headers = {"X-Registry-Auth": login} if login else {}
        await proxy.ask("POST", path, wanted, headers=headers)
        report(f"{'updated' if now else 'created'} service {name}")
