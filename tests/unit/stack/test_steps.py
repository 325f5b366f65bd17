"""Which services of a stack are steps, what goes before them, and what profiles leave out."""

import pytest

from cluster.api.deployments import Refusal
from cluster.api.spec_json import spec_json
from cluster.errors import ErrorCode
from shoal.compose.profiles import with_profiles
from shoal.compose.steps import explained
from tests.unit.stack.compose import stack

DONE = "{condition: service_completed_successfully}"


@pytest.mark.parametrize(
    ("given", "policy"),
    [
        ("", ("none", None)),
        ('restart: "no"', ("none", None)),
        ("restart: on-failure", ("on-failure", 3)),
        ("restart: 'on-failure:7'", ("on-failure", 7)),
        ("restart: always", ("on-failure", 3)),
        ("deploy: {mode: replicated-job}", ("none", None)),
        ("deploy: {restart_policy: {condition: none}}", ("none", None)),
        (
            "deploy: {update_config: {order: start-first}, labels: {shoal.release.canary: '1'}}",
            ("none", None),
        ),
    ],
)
def test_a_step_is_a_job_whose_attempts_end(given: str, policy: tuple[str, int | None]) -> None:
    found = stack(f"services: {{app: {{image: i, depends_on: {{m: {DONE}}}}}, m: {{image: i, {given}}}}}")
    step, app = found.services
    made = step.spec.task_template.restart_policy
    assert made is not None
    assert (made.condition, made.max_attempts) == policy
    assert list(spec_json(step.spec)["Mode"]) == ["ReplicatedJob"]
    assert step.spec.update_config is None
    assert "shoal.release.canary" not in (step.spec.labels or {})
    assert (step.is_step, app.is_step, found.warnings) == (True, False, ())


def test_a_refusal_says_why_a_step_is_a_job() -> None:
    found = stack(f"services: {{app: {{image: i, depends_on: {{m: {DONE}}}}}, m: {{image: i}}}}").services
    step, app = (
        explained(
            found, Refusal(kind="service", name=each.spec.name, message="<mode>", code=ErrorCode.WRONG_MODE)
        )
        for each in found
    )
    assert "is a job because another waits for it" in step
    assert app == "<mode>"


def test_advice_on_the_update_order_names_the_key_of_the_file() -> None:
    code = ErrorCode.NO_ROOM_TO_START_FIRST
    told = explained(
        [], Refusal(kind="service", name="s_web", message="<advice>", code=code, cause="<cause>")
    )
    assert told.startswith("<cause>")
    assert "deploy.update_config.order: stop-first" in told


def test_a_label_makes_a_step_too() -> None:
    label = "{labels: {shoal.depends-on: 'm:service_completed_successfully'}}"
    found = stack(
        f"services: {{app: {{image: i, deploy: {label}}}, m: {{image: i, deploy: {{mode: global}}}}}}"
    )
    assert [(s.name, list(spec_json(s.spec)["Mode"])) for s in found.services] == [
        ("m", ["GlobalJob"]),
        ("app", ["Replicated"]),
    ]


def test_restart_no_gets_a_warning_where_it_is_ignored() -> None:
    (warning,) = stack('services: {m: {image: i, restart: "no"}}').warnings
    assert "services.m.restart: ignored as with docker" in warning


@pytest.mark.parametrize(
    "deploy", ["{replicas: 0}", "{mode: replicated-job, labels: {shoal.schedule: '@daily'}}"]
)
def test_an_awaited_service_that_no_deployment_runs_gets_a_warning(deploy: str) -> None:
    text = f"services: {{app: {{image: i, depends_on: {{m: {DONE}}}}}, m: {{image: i, deploy: {deploy}}}}}"
    (warning,) = stack(text).warnings
    assert "is not a migration" in warning


@pytest.mark.parametrize(
    ("active", "existing", "kept", "warned"),
    [
        ((), (), {"web", "db"}, "left out: add --profile debug"),
        ((), ("shell",), {"web", "db", "shell"}, "deployed because it exists"),
        (("debug",), (), {"web", "db", "shell"}, ""),
        (("*",), (), {"web", "db", "shell"}, ""),
    ],
)
def test_profiles(active: tuple[str, ...], existing: tuple[str, ...], kept: set[str], warned: str) -> None:
    whole = stack("""
services:
  web: {image: i, depends_on: {db: {}, shell: {required: false}}}
  db: {image: i, profiles: [data]}
  shell: {image: i, profiles: [debug], networks: [own]}
networks: {own: {}}
""")
    found = with_profiles(whole, active, [whole.namespace.scope(name) for name in existing])
    assert {s.name for s in found.services} == kept
    assert set(found.services[-1].depends_on) == kept - {"web"}
    assert (whole.namespace.scope("own") in found.networks) == ("shell" in kept)
    assert [warned in each for each in found.warnings] == [True] * bool(warned)
