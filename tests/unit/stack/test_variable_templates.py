"""`x-shoal: {templates: true}` expands a task's fields in variables, and no other text."""

import json
from pathlib import Path

import pytest

from cluster import template
from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from shoal.compose.project.loading import load_project
from shoal.compose.sections.extensions import merged
from tests.unit.stack.project_folder import Folder

ON = "x-shoal: {templates: true}"
FIELDS = template.Fields(
    service_name="p_web", service_labels={"a.b": "x", "tier": "y"}, node_hostname="n1", os="linux", slot="2"
)


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path / "project")


def received(folder: Folder, web: str) -> list[str]:
    return [template.expand(each, FIELDS) for each in folder.task(web)["ContainerSpec"]["Env"]]


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("etcd-{{.Task.Slot}}", "etcd-2"),
        ("{{ .Service.Name }}@{{.Node.Hostname}}{{.Node.Platform.OS}}", "p_web@n1linux"),
        ('{{index .Service.Labels "a.b"}}{{.Service.Labels.tier}}', "xy"),
        ("{{.Time}} {{.Task.Slot}} {{ user }}", "{{.Time}} 2 {{ user }}"),
        ("{{{.Task.Slot}}}", "{2}"),
        ("{{{{.Task.Slot}}}} {{{{{.Task.Slot}} {", "{{2}} {{{2 {"),
        ("{{.Task.Slto}} {{.Node.Address}} {{.Task.Slot | f}}", None),
        ("{{.Task.Slot", None),
    ],
)
def test_only_fields_are_expanded_and_only_on_request(
    folder: Folder, text: str, expanded: str | None
) -> None:
    web = f"environment: {{A: {json.dumps(text)}}}, deploy: {{labels: [tier=y]}}"
    assert received(folder, f"{web}, {ON}") == [f"A={expanded or text}"]
    assert received(folder, web) == [f"A={text}"]


def test_values_of_env_files_are_expanded_and_mounts_are_not(folder: Folder) -> None:
    folder.write("e.env", b"A={{.Task.Slot}}")
    web = f"env_file: e.env, tmpfs: '/{{{{.Task.Slot}}}}', {ON}"
    assert received(folder, web) == ["A=2"]
    (mount,) = folder.task(web)["ContainerSpec"]["Mounts"]
    assert template.expand(mount["Target"], FIELDS) == "/{{.Task.Slot}}"


@pytest.mark.parametrize("switch", ["true", "false", "null"])
def test_the_switch_alone_changes_no_spec(folder: Folder, switch: str) -> None:
    web = "environment: {A: '{{.Time}}{', B: '{'}"
    assert folder.specs(f"{web}, x-shoal: {{templates: {switch}}}") == folder.specs(web)


def test_the_switch_is_for_one_service(folder: Folder) -> None:
    more = "  other: {image: a, environment: *all}\n  last: {extends: web}"
    specs = folder.specs(f"environment: &all {{A: '{{{{.Task.Slot}}}}'}}, {ON}", more)
    values = {name: spec["TaskTemplate"]["ContainerSpec"]["Env"][0] for name, spec in specs.items()}
    expanded = {name: template.expand(text, FIELDS) for name, text in values.items()}
    assert expanded == {"web": "A=2", "other": "A={{.Task.Slot}}", "last": "A=2"}


def test_an_override_file_turns_the_switch_off(folder: Folder) -> None:
    folder.load(f"environment: {{A: '{{{{.Task.Slot}}}}'}}, {ON}")
    folder.write("compose.override.yaml", b"services: {web: {x-shoal: {templates: false}}}")
    (web,) = load_project(folder.path, name="p", environ={}).stack({}).services
    (variable,) = spec_json(web.spec)["TaskTemplate"]["ContainerSpec"]["Env"]
    assert template.expand(variable, FIELDS) == "A={{.Task.Slot}}"


def test_the_notes_name_every_variable_that_stays_text(folder: Folder) -> None:
    web = "environment: {NAME: '{{.Task.Slot}}', LOG: '{{.Time}}', PEER: '{{.Node.ID}}', PLAIN: a}"

    def named(web: str) -> list[tuple[list[str], bool]]:
        return [
            ([name for name in ("NAME", "LOG", "PEER", "PLAIN") if name in note], "templates: true" in note)
            for note in folder.load(f"restart: always, {web}").notes
        ]

    assert named(web) == [(["NAME", "PEER"], True), (["LOG"], False)]
    assert named(f"{web}, {ON}") == [(["LOG"], True)]


@pytest.mark.parametrize("key", ["templates: [A]", "templates: {a: true}", "templates: a", "template: true"])
def test_a_bad_switch_is_refused(folder: Folder, key: str) -> None:
    assert "templates" in folder.refusal(f"x-shoal: {{{key}}}")


def test_stack_deploy_expands_anyway_and_cannot_be_told_not_to() -> None:
    assert merged({"x-shoal": {"templates": "true"}}, {}) == {}
    with pytest.raises(InvalidArgument):
        merged({"x-shoal": {"templates": "false"}}, {})
