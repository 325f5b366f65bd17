"""`.env` stands for the values of the stack that is deployed: its env files, and what the cluster keeps."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from shoal.compose.project.discovery import PROJECT_NAME, Discovered, dot_env, with_env_files
from shoal.compose.project.environments import Environment
from shoal.compose.project.origin import path, shown
from shoal.compose.project.stack_name import readable_variables
from shoal.compose.project.translation import Translation
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import Node, Remarks


@dataclass(frozen=True)
class Values:
    """A stack has these values. Those that the cluster keeps win, so that every machine deploys the same."""

    folder: Path
    environment: Environment | None = None
    kept: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def files(self) -> Sequence[Path]:
        """These files have the others."""
        return self.environment.env_files if self.environment else dot_env(self.folder)

    def replaces(self, file: Path) -> bool:
        """Tell whether a service that names this `env_file` gets these values."""
        if self.environment is None:
            return bool(self.kept) and file == self.folder / ".env"
        own = (self.folder / ".env", self.folder / f".env.{self.environment.name}")
        return file in (*own, *self.files)

    def skips_dot_env(self) -> bool:
        """Tell whether `.env` is not read, although it may have given the same stack its values before."""
        return bool(self.environment and self.environment.is_production and dot_env(self.folder))

    def absence(self, file: Path) -> str:
        """Return why an `env_file` that stands for an environment's values may give too few; or ""."""
        if self.environment is None or not self.replaces(file):
            return ""
        names = ", ".join(self._names(self.files)) or f".env.{self.environment.name}"
        unread = f"environment {self.environment.name} does not read .env, and " * self.skips_dot_env()
        return f"{unread}{names} is missing or incomplete here"

    def owner(self, file: Path) -> str:
        """Return the name of the environment, if it is another, whose values a file has; or ""."""
        if self.environment is None or file.parent != self.folder:
            return ""
        if file.name == ".env":
            return "the stack without an environment"
        other = file.name.removeprefix(".env.")
        return f"environment {other}" if other != file.name and other in self.environment.others else ""

    def foreign_in(self, folder: Path) -> Iterator[Path]:
        """Yield the files of other environments that a bound folder has."""
        if self.environment is not None and self.folder.is_relative_to(folder):
            yield from filter(self.owner, sorted(self.folder.glob(".env*")))

    def check(self, work: Translation) -> None:
        """Refuse files of other environments as mounts, secrets and configs. Warn of what may be one."""
        if self.environment is None:
            return
        name = self.environment.name
        payloads = (work.files.at(part, key) for part in ("secrets", "configs") for key in work.config[part])
        files = [(path(node), node) for each in payloads if (node := each.items.get("file")) is not None]
        for key, service in work.services.items():
            files += [(each["path"], each["place"]) for each in service.get("volumes", ()) if "path" in each]
            node = work.at(key).items.get("env_file")
            for item in node.listed if node is not None and node.value is not None else ():
                file = path(item.items.get("path", item))
                if not (self.replaces(file) or self.environment.owns(shown(file, self.folder))):
                    work.warn(item, f"every environment gets the same values from {shown(file, self.folder)}")
        for file, node in files:
            if owner := self.owner(file):
                work.refuse(
                    node,
                    f"this file contains the variables of {owner}. Give environment {name} its own "
                    "variables, for example with `env_file: .env`",
                )
            elif inside := self._names(self.foreign_in(file)):
                work.warn(
                    node,
                    f"this folder exposes another environment's variables ({', '.join(inside)}) to "
                    f"environment {name}",
                )

    def notes(self, discovered: Discovered) -> Iterator[str]:
        """Yield what the plan says of the files and values."""
        if self.environment is not None:
            sources = [
                *self._names(self.files),
                *([f"{len(self.kept)} kept in the cluster"] * bool(self.kept)),
            ]
            yield (
                f"environment {self.environment.name} reads {', '.join(self._names(discovered.files))}; "
                f"sources of variables: {', '.join(sources) or 'none'}"
            )
        local = discovered.variables
        if hidden := sorted(name for name, value in self.kept.items() if local.get(name, value) != value):
            yield (
                f"the values of {', '.join(hidden)} stored with `shoal env set` override this machine's "
                "values in `${…}` and for `env_file: .env`. Other env files are not affected"
            )

    def surprises(self, environ: Mapping[str, str], root: Node) -> Iterator[str]:
        """Yield a warning for values that only `.env` has, and for those that the shell hides."""
        if self.environment is None:
            return
        own, usual = (
            with_env_files({}, each, Remarks(), readable_variables)
            for each in (self.files, dot_env(self.folder))
        )
        texts = (each.value.written for each in root.within() if isinstance(each.value, Filled))
        used = {name for text in texts for name in re.findall(r"\$\{?(\w+)", text)}
        if lacking := sorted(used.intersection(usual).difference(own, self.kept, environ, [PROJECT_NAME])):
            yield f"only .env sets {', '.join(lacking)}, and {self.environment.name} does not read that file"
        if names := [
            name for name in own if environ.get(name, own[name]) != own[name] and name not in self.kept
        ]:
            files = ", ".join(self._names(self.files))
            yield (f"${{…}} takes {', '.join(names)} from this shell, which overrides {files}")

    def _names(self, paths: Iterable[Path]) -> list[str]:
        return [shown(each, self.folder) for each in paths]
