"""`examples/django` is deployed in turn from a laptop, a second clone and the manual's CI script."""

import copy
import shlex
import shutil

import pytest
import yaml

from tests.apps.real.application import Edit
from tests.apps.real.applications import Django
from tests.apps.real.images import EXAMPLES
from tests.apps.real.project import DEPLOY, Project, on_new_cluster, version_of
from tests.apps.real.visitor import Request
from tests.apps.stack import soon

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(900)]

REMOTE = "https://git.example.org/team/photos.git"
COMMIT = "git -c user.name=me -c user.email=me@example.org commit -qam"
PRODUCTION = f"{DEPLOY} -e production"
IGNORED_INPUTS = (
    Edit(".gitignore", ".env", ".env\nmail_password.txt\nbranding"),
    Edit(".dockerignore", ".env", ".env\nmail_password.txt\nbranding"),
    Edit("mail_password.txt", "", "for-the-mail"),
    Edit("compose.yml", "\nvolumes:", "\nsecrets:\n  mail: {file: ./mail_password.txt}\n\nvolumes:"),
    Edit("compose.yml", "    expose:", "    secrets: [mail]\n    expose:"),
    Edit("compose.yml", "      - ./nginx.conf", "      - ./branding:/branding:ro\n      - ./nginx.conf"),
)
"""Beside `.env`, only the laptop has a secret's file and a bound folder."""


class Team:
    """The project's owner has a laptop. Every other deployment comes from a fresh clone."""

    def __init__(self, laptop: Project) -> None:
        self.laptop = laptop
        self.version = 1
        self.uploads: set[int] = set()
        laptop.check_out(laptop.application.version(1), *IGNORED_INPUTS)
        (laptop.folder / "branding").mkdir()
        (laptop.folder / "branding/logo.txt").write_text("our logo")
        for command in ("git init -q", f"git remote add origin {REMOTE}", "git add .", f"{COMMIT} Begin"):
            laptop.run(command)

    def set_up_ci(self) -> None:
        """Follow "Deploy from CI" in docs/how-to/deploy.md."""
        laptop = self.laptop
        laptop.run(f"shoal web --name {laptop.addresses[0]}")
        laptop.run("sh -c 'shoal user create ci --role deployer --stack photos > ../token'")
        laptop.run("sh -c 'shoal web certificate > ../trusted'")
        Edit("compose.yml", "x-app:", "x-shoal: {environments: {production: {}}}\nx-app:").apply(
            laptop.folder
        )
        laptop.run("shoal env set -e production --from-file .env")
        laptop.run(f"{COMMIT} 'Deploy from CI'")

    def from_laptop(self) -> str:
        return self.laptop.run(PRODUCTION)

    def from_clone(self) -> str:
        return self._clone("second").run(PRODUCTION)

    def from_ci(self) -> str:
        """Run the workflow's own lines. Shoal is installed already, and no registry may be asked."""
        job = yaml.safe_load((EXAMPLES / "previews/github.yml").read_text())["jobs"]["production"]
        lines = [
            "set -a; unset DOCKER_HOST",
            "pipx() { :; }",
            'shoal() { command shoal "$@" --resolve-image never; }',
            f"SHOAL_HOST=tcp://{self.laptop.addresses[0]}:2376 DOCKER_TLS_VERIFY=1",
            "SHOAL_TOKEN=$(cat ../token) SHOAL_CA=$(cat ../trusted) RUNNER_TEMP=$HOME GITHUB_ENV=$HOME/env",
            *(f'{step["run"]}\n. "$GITHUB_ENV"' for step in job["steps"] if "run" in step),
        ]
        return self._clone("runner", "--depth 1").run(shlex.join(["bash", "-ec", "\n".join(lines)]))

    def take_turns(self) -> None:
        """Each client makes a release, after which the other two have nothing to change."""
        clients = (self.from_ci, self.from_clone, self.from_laptop)
        database = self.laptop.task("db")["ID"]
        for releasing in clients:
            subject = self._commit_a_version()
            assert subject in releasing()
            tasks = self.running_tasks()
            for other in clients:
                if other != releasing:
                    assert "Nothing would change" in other()
            assert self.running_tasks() == tasks
            self.use_the_application()
        assert self.laptop.task("db")["ID"] == database

    def running_tasks(self) -> set[str]:
        return {self.laptop.task(name)["ID"] for name in ("nginx", "web", "worker", "db", "redis")}

    def use_the_application(self) -> None:
        site, application = self.laptop, self.laptop.application
        assert version_of(site.ask(Request())) == self.version
        number = len(self.uploads) + 1
        assert application.acknowledges(site.ask(application.write(number)))
        self.uploads.add(number)
        soon("every upload is stored", lambda: application.stored(site) == self.uploads)
        assert site.run_in("web", "cat", "/run/secrets/mail") == "for-the-mail"
        assert site.run_in("nginx", "cat", "/branding/logo.txt") == "our logo"

    def _commit_a_version(self) -> str:
        old, new = map(self.laptop.application.version, (self.version, self.version + 1))
        Edit(old.file, old.new, new.new).apply(self.laptop.folder)
        self.version += 1
        subject = f"Show version {self.version}"
        self.laptop.run(f"{COMMIT} '{subject}'")
        return subject

    def _clone(self, name: str, options: str = "") -> Project:
        clone = copy.copy(self.laptop)
        clone.folder = self.laptop.folder.with_name(name)
        shutil.rmtree(clone.folder, ignore_errors=True)
        self.laptop.run(f"git clone -q {options} file://{self.laptop.folder} {clone.folder}")
        clone.run(f"git remote set-url origin {REMOTE}")
        return clone


def test_every_checkout_gives_the_same_result() -> None:
    with on_new_cluster(Django(), hosts=1) as laptop:
        team = Team(laptop)
        laptop.run(DEPLOY)
        team.use_the_application()
        team.set_up_ci()
        team.take_turns()
