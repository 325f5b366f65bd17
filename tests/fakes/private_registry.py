"""A registry as the leader's node sees it, for tests of the API in process."""

import base64
import hashlib
import json
import random
from pathlib import Path

from cluster.objects import Service
from cluster.protocol.registries import RegistryAnswer, RegistryQuestion
from cluster.spec.image_names import digest_in, tag_name
from cluster.values.logins import account_of
from cluster.values.reference import Reference
from manager.orchestrator.snapshot import TaskFactory
from worker.agent.execution.task_images import credentials

HOST = "r.example"


def login(account: str, password: str = "hush", server: str = HOST) -> str:
    """Return an X-Registry-Auth header."""
    fields = {"username": account, "password": password, "serveraddress": server}
    return base64.urlsafe_b64encode(json.dumps(fields).encode()).decode()


def log_in(folder: Path, account: str) -> str:
    """Do what `docker login` does, and return the value for DOCKER_CONFIG."""
    folder.mkdir(parents=True, exist_ok=True)
    auth = base64.b64encode(f"{account}:hush".encode()).decode()
    (folder / "config.json").write_text(json.dumps({"auths": {HOST: {"auth": auth}}}))
    return str(folder)


def tried_by_node(service: Service) -> list[str]:
    """Return the accounts that a node would try for the service's next task, in order."""
    task = TaskFactory(random.Random(1)).new_task(service, 0)
    return [each.username for each in credentials(task, Reference.parse(task.spec.image))]


class PrivateRegistry:
    """Only the `accounts` may read, or everybody if that is None. With `has_helper`, the nodes may too."""

    def __init__(self) -> None:
        self.accounts: set[str] | None = None
        self.has_helper = False
        self.is_down = False
        self.tags: dict[str, str] = {}
        self.asked: list[RegistryQuestion] = []

    def push(self, image: str) -> str:
        """Give a tag a new image, and return its digest."""
        name = tag_name(image)
        self.tags[name] = "sha256:" + hashlib.sha256(self.tags.get(name, name).encode()).hexdigest()
        return self.tags[name]

    def can_pull(self, service: Service) -> bool:
        return self.accounts is None or self.has_helper or bool(self.accounts & {*tried_by_node(service)})

    def answer(self, question: RegistryQuestion) -> RegistryAnswer:
        self.asked.append(question)
        if self.is_down:
            return RegistryAnswer(error="connection refused")
        is_open = self.accounts is None or account_of(question.login) in self.accounts
        if not is_open and not (self.has_helper and question.use_helper):
            return RegistryAnswer(denied=True, error="access denied")
        digest = digest_in(question.image) or self.tags.get(tag_name(question.image), "")
        return RegistryAnswer(digest=digest, error="" if digest else "manifest unknown", missing=not digest)
