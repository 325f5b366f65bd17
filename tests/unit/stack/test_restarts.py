"""What a deployment decides from stored state: restarts that are due, and steps that lost their node."""

from typing import Any
from unittest.mock import Mock

from cluster.api.spec_json import spec_json
from shoal.client_side.reruns import step_spec, with_restart
from shoal.client_side.restarts import with_new_revision
from shoal.client_side.waiting import Waiter
from tests.unit.stack.compose import stack

DONE = "service_completed_successfully"


def test_a_restart_is_due_from_the_change_of_a_dependency_until_it_is_written() -> None:
    db, web = stack("services: {db: {image: i}, web: {image: i, depends_on: {db: {restart: true}}}}").services

    def deployed(stored_web: Any, stored_db: Any) -> Any:
        spec = spec_json(web.spec)
        spec["TaskTemplate"]["ForceUpdate"] = stored_web["TaskTemplate"]["ForceUpdate"]
        return with_restart(Mock(), web, spec, {"Spec": stored_web}, {"db": {"Spec": stored_db}})

    old_db, old_web = spec_json(db.spec), spec_json(web.spec)
    assert deployed(old_web, old_db) == old_web
    new_db = with_new_revision(old_db, {"Spec": old_db, "Version": {"Index": 7}})
    restarted = deployed(old_web, new_db)
    assert restarted["TaskTemplate"]["ForceUpdate"] == 1
    assert deployed(restarted, new_db) == restarted


def test_a_step_on_a_silent_node_has_failed_and_is_not_run_twice() -> None:
    step, _ = stack(
        f"services: {{m: {{image: i}}, a: {{image: i, depends_on: {{m: {{condition: {DONE}}}}}}}}}"
    ).services
    spec = spec_json(step.spec)
    found = {"ID": "s", "Spec": spec}
    task: Any = {"NodeID": "n", "DesiredState": "shutdown", "Status": {"State": "running"}}
    answers = {
        "/services": [found],
        "/tasks": [task],
        "/nodes": [{"ID": "n", "Description": {"Hostname": "h2"}}],
    }
    engine = Mock(get=lambda path, **query: answers[path])
    now = Waiter(engine, 1, 0, print).progress("m", "s", DONE)
    assert now.hopeless
    assert "lost its node h2" in now.text
    assert f"`shoal service update --force {step.spec.name}`" in now.text
    assert step_spec(engine, step, spec, found) == spec
    task["Status"]["State"] = "shutdown"
    assert step_spec(engine, step, spec, found)["TaskTemplate"]["ForceUpdate"] == 1
