"""A deployment of a step and a service that waits for it, against a manager's canned answers."""

from typing import Any
from unittest.mock import Mock

from cluster.api.spec_json import spec_json
from shoal.client_side.deploy import Deployment, Options
from tests.unit.stack.compose import stack

DONE = "service_completed_successfully"


def deployment(mode: str, node: str, desired: str) -> tuple[Deployment, Any, dict[str, Any]]:
    whole = stack(
        f"services: {{m: {{image: i, deploy: {{mode: {mode}}}}}, "
        f"a: {{image: i, depends_on: {{m: {{condition: {DONE}}}}}}}}}"
    )
    spec = spec_json(whole.services[0].spec)
    found = {"ID": "s", "Spec": spec, "Version": {"Index": 1}}
    answers: dict[str, Any] = {
        "/services": [found],
        "/services/s": {**found, "Spec": {**spec, "Labels": {}}},
        "/tasks": [{"NodeID": "n", "DesiredState": desired, "Status": {"State": "running"}}],
        "/nodes": [{"ID": "n", "Description": {"Hostname": "h3"}, "Status": {"State": node}}],
    }
    engine = Mock(get=lambda path, **query: answers.get(path, []))
    engine.post.return_value = {"Services": [{"Name": spec["Name"], "Changes": ["image"]}]}
    return Deployment(engine, whole, Options()), engine, answers
