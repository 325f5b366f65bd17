"""Load a project: a folder with Compose files, read by the Compose specification.

`shoal.compose.project` finds and merges the files, and translates them into the long form of a stack file.
From there on a project is checked and converted like any stack.
"""

import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

from cluster.errors import InvalidArgument, ShoalError
from cluster.spec import ServiceSpec
from cluster.values.booleans import yes_or_no
from shoal.client.stacks.namespace import Namespace
from shoal.compose.builds import Build
from shoal.compose.compose_file import ComposeFiles, PartReader, Source, read_trees, without_collector
from shoal.compose.profiles import ALL
from shoal.compose.project import (
    braces,
    confidential,
    connections,
    environments,
    file_modes,
    node_paths,
    settings,
    storage,
)
from shoal.compose.project.building import UNBUILT, read_builds
from shoal.compose.project.discovery import (
    PROJECT_NAME,
    Discovered,
    absolute,
    discover,
    is_dockerfile,
    listed,
    project_name,
)
from shoal.compose.project.dockerfile import UNSENT, compose_file, port_of
from shoal.compose.project.expires import Expires, read_expires
from shoal.compose.project.host_names import HostNames, check_rereadable, host_names
from shoal.compose.project.inputs.noted import Inputs
from shoal.compose.project.inputs.payloads import note_services, payload_keys
from shoal.compose.project.inputs.variables import setting_variables
from shoal.compose.project.origin import origin, path, shown
from shoal.compose.project.service import ServiceReader, refused
from shoal.compose.project.sharing import check_own, without_common_names
from shoal.compose.project.translation import Translation
from shoal.compose.project.tree import Trees
from shoal.compose.project.values import Values
from shoal.compose.sections import payloads
from shoal.compose.sections.service_section import IGNORED
from shoal.compose.stack import Stack, check
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongFile, LongPayload, LongService, PayloadPart
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

_MAX_NAME = 63
STORAGE_KEYS = ("volumes_from", "tmpfs", "user", "scale", "deploy", X_SHOAL)
"""Besides `volumes`, these keys of a service decide about volumes and affinity groups."""


@dataclass(frozen=True)
class Written:
    """The files say this before it is translated. `tree` has all profiles' services."""

    tree: Node
    variables: Mapping[str, Mapping[str, str | None]]
    """Each active service has these, also from its env files."""
    warnings: tuple[str, ...]


@dataclass(frozen=True)
class Project:
    """A project is a stack whose images may still have to be built."""

    name: str
    folder: Path
    builds: Mapping[str, Build]
    """By the services' keys in the file."""
    notes: tuple[str, ...]
    """What was translated for a cluster, and how; most begin with file and line."""
    _files: ComposeFiles = field(repr=False)
    _variables: Mapping[str, str] = field(repr=False)
    inactive: tuple[str, ...] = ()
    """These services are in the files, but none of their profiles is active."""
    warnings: tuple[str, ...] = ()
    """These say where a service gets other data, or more access, than the files seem to give it."""
    private_files: frozenset[Path] = frozenset()
    """These are the env files and the secrets' source files, which belong in no image."""
    defaults: str = ""
    """The files ask for these under `x-shoal.defaults`: safe or plain. Empty if they don't say."""
    inputs: Inputs = field(default_factory=Inputs, repr=False, compare=False)
    environment: environments.Environment | None = None
    env_files: tuple[Path, ...] = ()
    """These have given the variables in place of `.env`."""
    foreign_files: tuple[Path, ...] = ()
    """These have the values of other environments."""
    written: Written | None = field(default=None, repr=False, compare=False)
    expires: Expires | None = None
    has_name: bool = False
    """The files name the project."""
    wanted_profiles: Mapping[str, str] = field(default_factory=dict)
    """Each of the `inactive` services would be deployed with this profile."""

    @property
    def service_keys(self) -> tuple[str, ...]:
        """The files have these services, whatever their profiles."""
        return (*self._files.config["services"], *self.inactive)

    @property
    def removes_orphans(self) -> bool:
        """Tell whether the environment or `.env` asks for `--remove-orphans`. Raises InvalidArgument."""
        text = self._variables.get("COMPOSE_REMOVE_ORPHANS", "").strip()
        if (asked := yes_or_no(text or "no")) is None:
            raise InvalidArgument(f"COMPOSE_REMOVE_ORPHANS: {text!r} is neither true nor false")
        return asked

    @property
    def external_volumes(self) -> dict[str, Node]:
        """The volumes that must exist already have these places, by their names."""
        volumes = self._files.config.get("volumes", {})
        return {
            given.get("name", key): self._files.at("volumes", key)
            for key, given in volumes.items()
            if given.get("external")
        }

    @property
    def volume_prefixes(self) -> list[str]:
        """Each volume of the files has a name that, with a slash behind it, begins with one of these."""
        volumes = self._files.config.get("volumes", {})
        names = (given.get("name") or f"{self.name}_{key}" for key, given in volumes.items())
        return [f"{name}/".partition("{{")[0] for name in names]

    def stack(self, images: Mapping[str, str]) -> Stack:
        """Return the stack with these images, by the services' keys. Raises ComposeError."""
        services = {
            key: given | {"image": images[key]} if key in images else given
            for key, given in self._files.config["services"].items()
        }
        files = replace(self._files, config={**self._files.config, "services": services})
        remarks = Remarks()
        made = check(files, Namespace(self.name), self._variables, remarks)
        remarks.check()
        return made if self.environment is None else without_common_names(made, self.environment)


def load_project(
    folder: Path,
    files: Sequence[str] = (),
    *,
    name: str | None = None,
    profiles: Sequence[str] = (),
    env_files: Sequence[str] = (),
    environ: Mapping[str, str],
    safe: bool = False,
    environment: environments.Environment | None = None,
    kept: Callable[[str], Mapping[str, str]] = lambda stack: {},
    imply: Callable[[Path, str], str] = lambda path, stack: compose_file(port_of(path), routed=False),
    deployed: Callable[[str], Mapping[str, ServiceSpec]] = lambda stack: {},
    domain: Callable[[str], str] = lambda stack: "",
    hosts: HostNames | None = None,
    named: Collection[str] = (),
) -> Project:
    """Load the project for a command that is run in a folder.

    `safe` is for a stack with the safe defaults. It turns on the readings that would change the services
    of a plain stack. `kept` returns the values that the cluster keeps for a stack, and `imply` the
    Compose file that a Dockerfile stands for in a stack. `deployed` returns a stack's specs by name: if it
    has any, a missing file is no mistake here, as the deployment may keep what that file has given them.
    `domain` returns the base domain of a stack's routes. `hosts` is for the second reading of a project that
    uses its routes' host names (`host_names`).
    The profiles of the `named` services are active, as in Compose.

    Raises ComposeError for the mistakes in its files and for what has no translation, and InvalidArgument.
    """
    used_hosts = set[str]() if hosts is None else None
    hosts = hosts or HostNames()
    remarks = Remarks(host_variables=used_hosts)
    shell, environ = environ, {**environ, **hosts.variables}
    find = environment.discover if environment else partial(discover, env_files=env_files)
    local = discovered = find(folder, files, environ=environ, remarks=remarks)
    name = Namespace(environment.stack if environment else project_name(name, discovered)).name
    values = Values(discovered.folder, environment, kept(name))
    if values.kept:  # the env files may use them
        remarks = Remarks(host_variables=used_hosts)
        discovered = find(folder, files, environ={**environ, **values.kept}, remarks=remarks)
    variables = {**discovered.variables, PROJECT_NAME: name}
    implied = {each: imply(each, name) for each in discovered.files if is_dockerfile(each)}
    for each in implied:
        remarks.tell(
            f"there is no Compose file, so {each.name} is deployed as service web. `shoal init` creates a "
            "Compose file"
        )
    with without_collector():
        start = absolute(folder, ".")
        trees = Trees(start, remarks, values, implied)
        try:
            whole = hosts.in_own_services(trees.project(discovered.files, discovered.folder, variables))
            remarks.check()
        except ComposeError as error:
            with suppress(ShoalError):  # the mistake is reported also without a cluster
                if remarks.lacks_required_variable and deployed(name):
                    error.args = (f"{error}\n{_deployed_values_advice(name, environment)}",)
            raise
        active = profiles or listed(variables.get("COMPOSE_PROFILES", ""))
        root, left_out = with_profiles(whole, [*active, *_profiles_of(whole, named)], remarks)
        private = {*discovered.env_files, *trees.env_files, *confidential.declared(whole, start)}
        root, top = _split_own_keys(root)
        defaults = reading.choice("safe", "plain")(top["defaults"]) if "defaults" in top else ""
        expires = read_expires(top["expires"]) if "expires" in top else None
        inputs = Inputs(discovered.folder, partial(deployed, name), name)
        inputs.note_secret_variables(root)
        inputs.trace_variables(
            [*trees.env_files, *(discovered.env_files or values.files)],
            shell,
            [*values.kept, *hosts.variables],
        )
        inputs.note_compose_files(discovered.files, variables, named=bool(files))
        inputs.shared += setting_variables(top, inputs)
        read = _read(root, Source((), discovered.folder, variables), remarks, values, inputs)
        if used_hosts:
            check_rereadable([*discovered.files, *discovered.env_files, *trees.env_files])
            return load_project(
                folder,
                files,
                name=name,
                profiles=profiles,
                env_files=env_files,
                environ=shell,
                safe=safe,
                environment=environment,
                kept=lambda stack: values.kept,
                imply=lambda path, stack: implied[path],
                deployed=deployed,
                hosts=host_names(read, name, used_hosts - variables.keys(), cache(partial(domain, name))),
                named=named,
            )
        hosts.check(root, read)
        remarks.mistakes += inputs.mistakes
        own = {key: dict(each.get("environment", {})) for key, each in read.config["services"].items()}
        written = Written(whole, own, tuple(remarks.warnings))
        inactive = {key: whole.items["services"].items[key] for key in left_out}
        stored = {key: storage_of(service) for key, service in inactive.items()}
        work = Translation(name, discovered.folder, read, remarks, private, stored, safe=safe, inputs=inputs)
        values.check(work)
        if environment is not None:
            check_own(work, environment)
        builds = _translate(work, inactive, environment)
        if implied:
            builds = {key: replace(build, ignored=UNSENT) for key, build in builds.items()}
        _check_names(work)
        if environment is None:
            _check_env_files(work, discovered)
    translated = ComposeFiles(work.config, [_without_translated(root)])
    notes = (*values.notes(local), *remarks.warnings, *work.notes())
    warnings = tuple(dict.fromkeys((*values.surprises(environ, root), *work.warnings)))
    sources = frozenset(
        (
            *discovered.env_files,
            *trees.env_files,
            *confidential.sources(whole),
        )
    )
    project = Project(
        name,
        discovered.folder,
        builds,
        notes,
        translated,
        variables,
        tuple(left_out),
        warnings,
        sources,
        defaults,
        inputs,
        environment,
        tuple(discovered.env_files),
        tuple(values.foreign_in(values.folder)),
        written,
        expires,
        "name" in whole.items,
        {key: _first_profile(service) for key, service in inactive.items()},
    )
    try:
        project.stack(dict.fromkeys(builds, UNBUILT))
    except ComposeError as error:
        remarks.mistakes.append(error)
    remarks.check()
    return project


def _deployed_values_advice(stack: str, environment: environments.Environment | None) -> str:
    """Warn against making up a required value, such as a database's password, for a stack that runs."""
    selection = f"-e {environment.name}" if environment else f"-p {stack}"
    return (
        f"Stack {stack} is already deployed, and a new value would override the one that it runs with. "
        "Get the values from the checkout that deployed it, and keep them for every checkout with "
        f"`shoal env set {selection} NAME=VALUE`"
    )


def _split_own_keys(root: Node) -> tuple[Node, dict[str, Node]]:
    """Return the tree without the keys of `x-shoal` that are about the whole stack, and these."""
    top = root.items.get(X_SHOAL, root.of(None))
    own = {key: item for key, item in top.items.items() if key in (environments.KEY, "defaults", "expires")}
    if not own:
        return root, own
    others = {key: item for key, item in top.items.items() if key not in own}
    items = {key: item for key, item in root.items.items() if key != X_SHOAL}
    return root.of(items | ({X_SHOAL: top.of(others)} if others else {})), own


def _read(root: Node, source: Source, remarks: Remarks, values: Values, inputs: Inputs) -> ComposeFiles:
    """Read the merged tree into the long form. Raises ComposeError."""
    if "models" in root.items:
        refused("run the model's server as a service")(root.items["models"])
    known = root.of(
        {key: item for key, item in root.items.items() if key not in ("version", "models", "name")}
    )
    own: dict[str, PartReader] = {
        "services": ServiceReader(remarks, values, inputs),
        "secrets": partial(_payload, secret=True),
        "configs": _payload,
    }
    files = read_trees([known], source, remarks, own)
    remarks.check()
    return files


def _payload(key: str, node: Node, *, secret: bool = False) -> LongPayload:
    """Read a secret or config against the folder and variables of the file that has it."""
    payload = payloads.read(key, node, origin(node.items.get("file", node)).folder, secret=secret)
    if "environment" in payload and not {"file", "content"} & payload.keys():
        variables = origin(node.items["environment"]).variables
        if payload["environment"] in variables:
            payload["content"] = variables[payload.pop("environment")]
    return payload


def _translate(
    work: Translation, left_out: Mapping[str, Node], environment: environments.Environment | None
) -> dict[str, Build]:
    """Translate the project, and return its builds."""
    builds = read_builds(work)
    note_services(work.files, work.name, work.inputs, work.remarks.incomplete)
    for part in ("secrets", "configs"):
        work.config[part] = used_payloads(work.config, part)
        _check_not_empty(work, part)
    _check_secret_files(work, environment)
    for key, secret in work.config["secrets"].items():
        if warning := payloads.ignored_command(secret):
            work.warn(work.files.at("secrets", key), warning)
    for name, given in work.services.items():
        settings.translate(work, name, given)
    connections.translate(work, {key: _first_profile(service) for key, service in left_out.items()})
    braces.note_templates(work)
    file_modes.translate(work)
    storage.translate(work)
    node_paths.warn_of_proxies(work)
    braces.escape(work)
    return builds


def _check_not_empty(work: Translation, part: PayloadPart) -> None:
    """Name the variable or file that would give a secret or config no content."""
    for key, payload in work.config[part].items():
        given = work.files.at(part, key).items
        if "environment" in given and payload.get("content") == "":
            source, subject = "environment", f"the variable {given['environment'].value}"
        elif (
            "file" in given and (file := Path(payload.get("file", ""))).is_file() and not file.stat().st_size
        ):
            source, subject = "file", f"the file {given['file'].value}"
        else:
            continue
        work.refuse(given[source], f"{subject} is empty, but a cluster's {part} can't be: give it content")
        work.config[part][key] = {"external": True}  # so that it is reported once


def _check_secret_files(work: Translation, environment: environments.Environment | None) -> None:
    """Say how a checkout without a secret's file, as in CI, can create the stack."""
    selection = f"-p {work.name}"
    if environment is not None:
        pattern = environment.previews.removeprefix(f"{environment.project}-")
        selection = f"-e '{pattern}'" if pattern else f"-e {environment.name}"
    for key, secret in work.config["secrets"].items():
        is_read = "file" in secret and not (secret.get("external") or "driver" in secret)
        if is_read and not os.path.lexists(secret["file"]):
            variable = re.sub(r"\W", "_", key).upper()
            work.refuse(
                work.files.at("secrets", key, "file"),
                f"can't read {secret['file']}: No such file or directory. Deploy once from a checkout that "
                f"has it. Or write `environment: {variable}` in place of `file`, and keep the value in the "
                f"cluster with `shoal env set {selection} {variable}=VALUE`",
            )
            work.config["secrets"][key] = {"external": True}  # so that it is reported once


def _check_env_files(work: Translation, discovered: Discovered) -> None:
    """Warn of services that read `.env` although other files are named in its place."""
    usual = discovered.folder / ".env"
    if not discovered.env_files or usual in discovered.env_files or not usual.is_file():
        return
    named = ", ".join(shown(each, discovered.folder) for each in discovered.env_files)
    for name in work.services:
        node = work.at(name).items.get("env_file")
        items = node.listed if node is not None and node.value is not None else []
        files = {path(item.items.get("path", item)): item for item in items}
        if usual in files and not files.keys() & set(discovered.env_files):
            work.warn(
                files[usual],
                f"{name} still gets the variables of .env, as {named} only fills in ${{…}}: write "
                "`env_file: ${ENV_FILE:-.env}`, and set ENV_FILE there",
            )


def _check_names(work: Translation) -> None:
    """Raise ComposeError if the project's name leaves no room for a service's."""
    longest = max(work.services, key=len, default="")
    if 0 < (room := _MAX_NAME - len(longest) - 1) < len(work.name):
        message = f"with the project's name this has over {_MAX_NAME} characters"
        work.refuse(
            work.at(longest), f"{message}: give the project a name of at most {room}, with -p or `name:`"
        )
        work.remarks.check()


def _without_translated(root: Node) -> Node:
    """Return the tree without the keys that a stack's check would call ignored."""
    if (services := root.items.get("services")) is None:
        return root
    kept = {
        name: service.of({key: item for key, item in service.items.items() if key not in IGNORED})
        for name, service in reading.mapping(services).items()
    }
    return root.of({**root.items, "services": services.of(kept)})


def with_profiles(root: Node, active: Collection[str], remarks: Remarks) -> tuple[Node, list[str]]:
    """Return the tree without the services of inactive profiles, and their names. Raises ComposeError."""
    if (services := root.items.get("services")) is None:
        return root, []
    kept, left_out = {}, []
    active = active or [""]  # as in Compose, the empty profile is active unless another is selected
    for name, service in services.items.items():
        node = service.items.get("profiles")
        profiles = reading.one_or_more(node) if node is not None else []
        if not profiles or ALL in active or any(each in active for each in profiles):
            kept[name] = service
        else:
            left_out.append(name)
            remarks.warn(service, f"left out: add --profile {profiles[0]} to deploy it")
    if left_out and not kept:
        refusal = ComposeError(
            services, "every service has a profile, and none is active: select one with --profile"
        )
        raise refusal.unless(f"--profile={_first_profile(services.items[left_out[0]])}")
    return root.of({**root.items, "services": services.of(kept)}), left_out


def _profiles_of(root: Node, names: Collection[str]) -> list[str]:
    services = root.items["services"].items if "services" in root.items else {}
    nodes = (services[name].items.get("profiles") for name in names if name in services)
    return [profile for node in nodes if node is not None for profile in reading.one_or_more(node)]


def _first_profile(service: Node) -> str:
    return reading.one_or_more(service.items["profiles"])[0]


def used_payloads(config: LongFile, part: PayloadPart) -> dict[str, LongPayload]:
    """Return the secrets or configs that services use. Compose reads no others, nor does a deployment."""
    names = {name for service in config["services"].values() for name in payload_keys(service, part)}
    return {key: payload for key, payload in config.get(part, {}).items() if key in names}


def storage_of(service: Node) -> LongService:
    """Return a service's volumes and those keys. Its mistakes show when it is deployed.

    That is all that is read of an inactive service, which may be deployed now or later.
    """
    read = ServiceReader(Remarks())
    storage: LongService = {"volumes": []}
    for key in service.items.keys() & STORAGE_KEYS:
        with suppress(ComposeError):
            storage |= read("", service.of({key: service.items[key]}))
    node = service.items.get("volumes")
    for item in node.value if node is not None and isinstance(node.value, list) else ():
        with suppress(ComposeError):
            storage["volumes"] += read("", service.of({"volumes": item.of([item])}))["volumes"]
    return storage
