"""A project gives the same stack as what `docker compose config` made of it, which is one file in the long
form, without variables, `extends`, `include` or env files."""

import json
import re
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest

from cluster.api.spec_json import spec_json
from shoal.compose.project.loading import Project, load_project
from shoal.compose.syntax.node import ComposeError
from tests.unit.stack.beside_compose.projects import ANSWERS, CASES, ENVIRONMENT, FOLDER

RECORDED = json.loads(ANSWERS.read_text())


def meaning(project: Project) -> dict[str, Any]:
    stack = project.stack(dict.fromkeys(project.builds, "built"))
    return {
        "name": project.name,
        "builds": {key: asdict(replace(build, place=None)) for key, build in project.builds.items()},
        "services": {
            service.name: json.loads(json.dumps(spec_json(service.spec)).replace("/run/secrets/", ""))
            for service in stack.services
        },
        "networks": spec_json(dict(stack.networks)),
        "payloads": {payload.name: spec_json(payload.spec) for payload in (*stack.secrets, *stack.configs)},
    }


@pytest.mark.parametrize("name", CASES)
def test_a_project_means_what_compose_reads(name: str, tmp_path: Path) -> None:
    case, answer = CASES[name], RECORDED[name]
    folder = case.write(tmp_path)

    def load() -> Project:
        environ = {**ENVIRONMENT, **case.environ}
        return load_project(
            folder / case.start, case.files, profiles=case.profiles, env_files=case.env_files, environ=environ
        )

    if answer is None:
        with pytest.raises(ComposeError) as refused:
            load()
        assert re.match(r"compose\.ya?ml:\d+: ", str(refused.value))
        return
    ours = load()
    (ours.folder / "answer.json").write_text(json.dumps(answer).replace(FOLDER, str(folder)))
    environ = {"SET": ENVIRONMENT["SET"], "COMPOSE_DISABLE_ENV_FILE": "true"}
    theirs = load_project(ours.folder, ["answer.json"], profiles=["*"], environ=environ)
    assert meaning(ours) == meaning(theirs)
    assert ours.name == answer["name"]
