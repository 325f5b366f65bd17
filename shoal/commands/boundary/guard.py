"""The session's engine shows each write to this guard before it is sent, so no command has its own check."""

import os
import shlex
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path

from cluster.errors import Conflict, ShoalError
from shoal.cli.session import Session
from shoal.commands.boundary.owners import Owned, Owners
from shoal.commands.boundary.writes import RESTORE, changed_by
from shoal.compose.project.environments import VARIABLE, Environments

_WITHOUT = f"run the command without -e and without {VARIABLE}"


class Guard:
    """A guard keeps the writes of a session within the session's environment."""

    def __init__(self, session: Session) -> None:
        chosen = session.project
        self._project = Environments(Path.cwd(), chosen.files, os.environ)
        self._own = self._project.get(chosen.environment)
        self._owners = Owners(session.engine, self._own, self._project, deploying=chosen.deploying)
        self._began_restore = False

    def __call__(self, path: str, query: Mapping[str, object], body: object) -> None:
        """Raise Conflict if a request would change what another environment owns."""
        if self._began_restore and path == f"{RESTORE}/resume":
            return
        changed = changed_by(self._owners, path, query, body)
        owners = self._everything() if changed is None else changed
        if other := next((e for e in owners if not fnmatchcase(e.environment, self._own.name)), None):
            only_theirs = changed is not None and len({each.environment for each in owners}) == 1
            raise Conflict(
                f"this command is for environment {self._own.name}, so it does not change {other.subject} of "
                f"environment {other.environment}. If you mean that, "
                f"{self._naming(other) if only_theirs else self._without()}{self._copying(path)}"
            )
        self._began_restore |= path.startswith(RESTORE)

    def _everything(self) -> list[Owned]:
        try:
            return self._owners.everything()
        except ShoalError as error:
            raise Conflict(
                f"this command is for environment {self._own.name}, but acts on the whole cluster, whose "
                f"stacks can't be listed ({error}). To go on, {self._without()}"
            ) from error

    def _naming(self, other: Owned) -> str:
        if self._project.of_stack(other.stack) != other.environment:
            return self._without()
        return f"run the command with `-e {shlex.quote(other.environment)}` after `shoal`, and no other -e"

    def _without(self) -> str:
        """Advise the way without an environment, which must still lead to the same cluster."""
        flag, value = ("--host", self._own.host) if self._own.host else ("--context", self._own.context)
        return _WITHOUT + (f", with `{flag} {shlex.quote(value)}` after `shoal`" if value else "")

    def _copying(self, path: str) -> str:
        folder, _, name = path.rpartition("/")
        if folder == f"{RESTORE}/stacks" and name != self._own.stack and not self._own.is_production:
            return (
                f".\nTo copy its data into {self._own.name}: `shoal -e {shlex.quote(self._own.name)} restore "
                f"stack {name} --into {self._own.stack}`"
            )
        if folder != f"{RESTORE}/volumes" or name.startswith(f"{self._own.stack}_"):
            return ""
        return (
            f".\nTo get the backup's data as a new volume: `shoal -e {shlex.quote(self._own.name)} restore "
            f"volume {name} --as {self._own.stack}_{name}`"
        )
