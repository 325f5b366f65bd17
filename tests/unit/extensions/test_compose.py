"""`x-shoal:` in a Compose service sets options, and refuses mistakes with their place."""

from pathlib import Path

import pytest

from shoal.compose.compose_file import Source, read
from shoal.compose.stack import load
from shoal.compose.syntax.node import ComposeError, Remarks
from shoal.compose.syntax.yaml_text import yaml_text

WEB = "services:\n  web:\n    image: app\n"
FULL = f"""\
x-shoal: &usual
  priority: -5
  scale: &scale {{max: 10, cpu: 70%}}
{WEB}\
    ports: ["8080:80"]
    x-shoal:
      <<: *usual
      scale:
        <<: *scale
        min: ${{MIN}}
      rebalance: true
      failover.after: 0
      http: {{host: [a.example, "*.b.example"], tls: off}}
      publish: {{address: [lo, 10.0.0.0/8], policy: {{8080: local}}}}
      allow:
        - 80=*
  dump:
    image: app
    deploy: {{mode: replicated-job}}
    x-shoal:
      schedule: {{cron: "0 4 * * *", timezone: Europe/Berlin}}
"""


def source(*texts: str) -> Source:
    return Source([(f"{number}.yml", text) for number, text in enumerate(texts, 1)], Path("/"), {"MIN": "2"})


def options(*texts: str) -> dict[str, str]:
    found = (
        item for each in load(source(*texts), "shop").services for item in (each.spec.labels or {}).items()
    )
    return {key.removeprefix("shoal."): value for key, value in found if key.startswith("shoal.")}


def test_values_are_taken_as_people_write_them() -> None:
    assert options(FULL) == {
        "priority": "-5",
        "scale.max": "10",
        "scale.cpu": "70%",
        "scale.min": "2",
        "rebalance": "true",
        "failover.after": "0",
        "http.host": "a.example,*.b.example",
        "http.tls": "off",
        "publish": "lo,10.0.0.0/8",
        "publish.policy.8080": "local",
        "allow": "80=*",
        "schedule": "0 4 * * *",
        "schedule.timezone": "Europe/Berlin",
    }
    assert load(source(FULL), "shop").warnings == ()


def test_a_later_file_changes_and_removes_single_options() -> None:
    over = "services: {web: {x-shoal: {scale.max: 3, rebalance: false, priority: null, allow: [80=a]}}}"
    expected = options(FULL) | {"scale.max": "3", "rebalance": "false", "allow": "80=a"}
    del expected["priority"]
    assert options(FULL, over) == expected


@pytest.mark.parametrize("interpolated", [True, False])
def test_what_config_prints_means_the_same(interpolated: bool) -> None:
    remarks = Remarks()
    printed = yaml_text(read(source(FULL), remarks, interpolated=interpolated).config)
    remarks.check()
    assert options(printed) == options(FULL)
    assert load(source(printed), "shop").warnings == ()


@pytest.mark.parametrize(
    ("keys", "line", "words"),
    [
        ("x-shoal:\n      scale:\n        maxx: 5", 6, "did you mean 'scale.max'?"),
        ("x-shoal: {min_running: 1}", 4, "did you mean 'min-running'?"),
        ("x-shoal: {shoal.priority: 1}", 4, "did you mean 'priority'?"),
        ("x-shoal:\n      priority: high", 5, "x-shoal.priority: write a whole number"),
        ("x-shoal: {priority: [1]}", 4, "must be one value, such as 100"),
        ("x-shoal: {scale: 5}", 4, "must be a mapping such as {max: 10}"),
        ("x-shoal: {allow: {5432: api}}", 4, "allow takes no mapping"),
        ("x-shoal: [priority=1]", 4, "must be a mapping"),
        ("x-shoal: {scale.max: 1, scale: {max: 2}}", 4, "scale.max is written twice"),
        ("x-shoal: {schedule: '${NOT_SET}'}", 4, "can't be read"),
        ("x-shoal: {schedule: '@daily'}", 4, "goes with jobs only"),
        ("x-shoal: {priority: 1}\n    deploy: {labels: [shoal.priority=2]}", 4, "'2' by deploy.labels"),
        ("x-shoal: {container.ipc: host}\n    ipc: private", 4, "'private' by another key"),
        ("x-shoal: {depends-on: a}\n    depends_on: [b]", 4, "leave one out"),
        ("deploy:\n      x-shoal: {priority: 1}", 5, "it is a key of a service"),
        ("networks: [a]\nnetworks:\n  a:\n    x-shoal: {allow: 80=*}", 7, "it is a key of a service"),
    ],
)
def test_a_mistake_is_refused_with_its_place(keys: str, line: int, words: str) -> None:
    with pytest.raises(ComposeError) as refused:
        options(f"{WEB}    {keys}\n")
    assert str(refused.value).startswith(f"1.yml:{line}: ")
    assert words in str(refused.value)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("x-shoal: {priority: 1}", "1.yml:4: x-shoal: this has no effect here"),
        ("    x-shaol: {priority: 1}", "did you mean the service's key x-shoal?"),
        ("    x-shoal-scale: {max: 1}", "did you mean the service's key x-shoal?"),
        ("    deploy: {x-shoal-ready: {http: 80}}", "did you mean the service's key x-shoal?"),
        ("    labels: {shoal.priority: 1}", "1.yml:4: services.web.labels: container label 'shoal.priority'"),
        ("    deploy: {labels: {shoal.shedule: a}}", "did you mean shoal.schedule?"),
    ],
)
def test_what_has_no_effect_gets_a_warning(keys: str, words: str) -> None:
    (warning,) = load(source(f"{WEB}{keys}\n"), "shop").warnings
    assert words in warning


def test_null_for_a_group_is_refused() -> None:
    with pytest.raises(ComposeError, match="null removes single keys"):
        options(WEB + "    x-shoal: {publish: null}\n")


def test_privileged_false_that_loses_gets_a_warning() -> None:
    stack = load(source(WEB + "    privileged: false\n    x-shoal: {container.privileged: true}\n"), "shop")
    assert any("x-shoal.container.privileged counts" in each for each in stack.warnings)


@pytest.mark.parametrize("value", ["{publish.address: !reset null}", "!override {priority: 2}", "!reset {}"])
def test_the_tags_of_docker_compose_are_refused(value: str) -> None:
    with pytest.raises(ComposeError, match=r"2\.yml.*is not supported"):
        options(WEB + "    x-shoal: {priority: 1}\n", WEB + f"    x-shoal: {value}\n")


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("x-shoal: null", "null removes single keys"),
        ("x-shoal: {rebalance: null}", "null removes nothing; earlier x-shoal keys: priority"),
        ("hostname: !reset null", "!reset has no effect"),
    ],
)
def test_a_removal_without_effect_gets_a_warning(line: str, warning: str) -> None:
    stack = load(source(WEB + "    x-shoal: {priority: 1}\n", f"{WEB}    {line}\n"), "shop")
    assert any(warning in each for each in stack.warnings)


def test_a_removed_key_is_not_in_the_merged_file() -> None:
    files = source(
        WEB + "    x-shoal: {publish.address: lo}\n", WEB + "    x-shoal: {publish.address: null}\n"
    )
    assert options(yaml_text(read(files, Remarks()).config)) == {}


def test_a_key_whose_items_are_commented_out_gets_a_warning() -> None:
    (warning,) = load(source(WEB + "    x-shoal:\n      allow:\n      # - 80=api\n"), "shop").warnings
    assert "allow is empty, so the option is off" in warning
