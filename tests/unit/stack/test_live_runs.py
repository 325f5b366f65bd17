"""A deployment does not change a step that may still run on a lost node."""

import pytest

from cluster.api.spec_json import spec_json
from cluster.errors import Conflict
from shoal.client_side.deploy import Options
from shoal.client_side.waiting import Waiter
from tests.unit.stack.steps import DONE, deployment


@pytest.mark.parametrize(("mode", "desired"), [("replicated", "shutdown"), ("global", "complete")])
def test_a_change_is_refused_until_the_step_is_removed(mode: str, desired: str) -> None:
    run, engine, answers = deployment(mode, "down", desired)
    with pytest.raises(Conflict, match=r"may still be running on node h3, .*shoal service rm"):
        run.run()
    assert {call.args[0] for call in engine.post.call_args_list} == {"/shoal/plan"}
    engine.request.assert_not_called()
    answers["/services"] = []
    assert len(run.proposal()["Services"]) == 2


def test_the_wait_for_a_global_step_names_its_silent_node() -> None:
    _, engine, _ = deployment("global", "down", "complete")
    assert "no answer from h3" in Waiter(engine, 1, 0, print).progress("m", "s", DONE).text


def test_a_deployment_says_that_it_stops_a_run() -> None:
    run, engine, answers = deployment("replicated", "ready", "complete")
    (found,), told = answers["/services"], list[str]()
    run.options = Options(resolve="never", tell=told.append)
    answers["/services/s"] = found
    engine.request.side_effect = lambda *_, **__: answers.update({"/services/s": {"Spec": {}}})
    step = run.stack.services[0]
    run._service(step, spec_json(step.spec), {step.spec.name: found})
    stops = "stops its run in progress unless that ends within its stop grace period"
    assert told == [f"service {step.spec.name}: updated, which {stops}"]
