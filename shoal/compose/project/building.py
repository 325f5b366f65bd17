"""Read a service's `build` by the Compose specification."""

import re
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.compose.builds import Build
from shoal.compose.project.origin import origin, path
from shoal.compose.project.service import variable_pairs
from shoal.compose.project.translation import Translation
from shoal.compose.sections import payloads
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node

UNBUILT = "unbuilt"
"""Stands for an image that has yet to be built, so that mistakes are found before any build."""

_WITHOUT_EFFECT = {
    **dict.fromkeys(("cache_from", "cache_to"), "no effect: the node that builds keeps its own cache"),
    **dict.fromkeys(("provenance", "sbom"), "no effect: the cluster's images have no attestations"),
    "tags": "no effect: the cluster names the image by its digest",
}
_REFUSED = ("entitlements", "extra_hosts", "isolation", "network", "privileged", "shm_size", "ssh", "ulimits")


def _refused(node: Node) -> None:
    if node.value and node.value != "default":
        raise ComposeError(node, "a deployment's builds have no such setting: leave it out, or name an image")


def _context(node: Node) -> Path:
    if "://" in (text := reading.text(node)) or text.startswith(("git@", "github.com/")):
        raise ComposeError(node, "only folders on this machine are built: clone it into the project")
    return path(node)


def _other_contexts(node: Node) -> dict[str, str]:
    return {
        name: text
        if text.startswith(("docker-image://", "service:"))
        else str(_context(node.items.get(name, node).of(text)))
        for name, text in reading.labels(node).items()
    }


_FIELDS: dict[str, reading.Reader] = {
    **dict.fromkeys(_WITHOUT_EFFECT, reading.plain),
    **dict.fromkeys(_REFUSED, _refused),
    **dict.fromkeys(("dockerfile", "dockerfile_inline", "target"), reading.text),
    **dict.fromkeys(("no_cache", "pull"), reading.truth),
    "additional_contexts": _other_contexts,
    "args": reading.pairs,
    "context": _context,
    "labels": reading.labels,
    "no_cache_filter": reading.one_or_more,
    "platforms": lambda node: tuple(reading.strings(node)),
    "secrets": payloads.read_references,
}


def read_builds(work: Translation) -> dict[str, Build]:
    """Return the builds by service, and take `build` and the names of built images out of the services."""
    builds: dict[str, Build] = {}
    builders: dict[str, str] = {}
    for name, given in work.services.items():
        if not given.pop("build", None):
            continue
        if "image" in given and given.get("pull_policy", "build") not in ("build", "never"):
            work.note(name, work.at(name, "build"), "no effect: pull_policy says to pull the image")
            continue
        try:
            builds[name] = _build(work, name)
        except ComposeError as error:
            work.remarks.mistakes.append(error)
            given["image"] = UNBUILT
            continue
        if image := given.pop("image", ""):
            builders.setdefault(image.removesuffix(":latest"), name)
            work.note(name, work.at(name, "image"), "the image is built, and neither pulled nor pushed")
    for name, given in work.services.items():
        if builder := builders.get(given.get("image", "").removesuffix(":latest")):
            del given["image"]
            builds[name] = builds[builder]
            work.note(name, work.at(name, "image"), f"this is the image that {builder} builds")
        elif "image" not in given and name not in builds:
            work.refuse(work.at(name), "write image or build")
            given["image"] = UNBUILT
    for name, build in builds.items() if builders else ():
        for image in _images_read(build):
            builder = builders.get(image.removesuffix(":latest"))
            if builder and builds[builder] != build and image not in build.additional_contexts:
                cure = f'to use that, add additional_contexts: {{"{image}": "service:{builder}"}}'
                work.note(
                    name, build.place, f"{image} in the Dockerfile is not what {builder} builds: {cure}"
                )
    return builds


def _images_read(build: Build) -> list[str]:
    """Return the names after FROM and --from, as far as a glance at the Dockerfile finds them."""
    try:
        text = build.dockerfile_inline or text_file.read(build.context / build.dockerfile)
    except InvalidArgument:  # the build reports it
        return []
    return re.findall(r"(?im)(?:^[ \t]*FROM[ \t]+(?:--\S+[ \t]+)*|--from=)(\S+)", text)


def _build(work: Translation, name: str) -> Build:
    """Read the build of a service that has one. Raises ComposeError."""
    node = work.at(name, "build")
    given: reading.Config = (
        {"context": _context(node)} if isinstance(node.value, str) else reading.section(node, _FIELDS)
    )
    for key, words in _WITHOUT_EFFECT.items():
        if given.pop(key, None):
            work.note(name, node.items[key], words)
    if given.pop("no_cache_filter", None):
        given["no_cache"] = True
        work.note(
            name, node.items["no_cache_filter"], "all stages are built without the cache, not only these"
        )
    if "dockerfile" in given and "dockerfile_inline" in given:
        raise ComposeError(node, "dockerfile and dockerfile_inline exclude each other: leave one out")
    args = variable_pairs(node.items["args"]) if given.get("args") else {}
    given["args"] = {key: value for key, value in args.items() if value is not None}
    given["secrets"] = dict(_secret(work, node, each) for each in given.get("secrets", ()))
    if platform := work.services[name].get("platform"):
        given["platforms"] = (platform,)
    return Build(**{"context": origin(node).folder, **given}, place=node)


def _secret(work: Translation, node: Node, reference: reading.Config) -> tuple[str, bytes]:
    """Return a build's secret. A variable that the secret's own file has is its content by now."""
    key: str = reference.get("source", "")
    secret = work.part("secrets").get(key, {})
    try:
        if not {"file", "environment", "content"} & secret.keys():
            raise InvalidArgument("define it under secrets at the top, with file or environment")
        return reference.get("target") or key, payloads.data(secret, {})
    except InvalidArgument as error:
        raise ComposeError(node.items["secrets"], f"secret {key!r}: {error}") from error
