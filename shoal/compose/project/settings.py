"""Translate the settings of a Compose container into those of a service: limits, restarts, security."""

import base64
import re

from cluster.errors import InvalidArgument
from cluster.spec import AppArmorOptions, SeccompOptions, SELinuxContext
from cluster.values import quantities, text_file
from cluster.values.booleans import yes_or_no
from shoal.compose.project.origin import path
from shoal.compose.project.translation import Translation
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node
from shoal.compose.syntax.reading import Config

_MOVED = {
    "cpus": "resources.limits.cpus",
    "mem_limit": "resources.limits.memory",
    "pids_limit": "resources.limits.pids",
    "mem_reservation": "resources.reservations.memory",
    "scale": "replicas",
}
_CPU_PERIOD = 100_000
_WITHOUT_EFFECT = {
    "attach": "no effect: a deployment shows no logs; `shoal service logs` does",
    "develop": "no effect: it is for `docker compose watch`",
    "expose": "no effect: services reach all ports of each other on a network that they share",
    "pull_refresh_after": "no effect: pull_policy decides when a tag is resolved again",
}
_PULL = re.compile(r"always|never|build|missing|if_not_present|refresh|daily|weekly|every_(?:[0-9]+[wdhms])+")


def translate(work: Translation, name: str, given: Config) -> None:
    """Translate one service."""
    for key, words in _WITHOUT_EFFECT.items():
        if given.pop(key, None):
            work.note(name, work.at(name, key), words)
    for step in (
        _resources,
        _restart,
        _process,
        _device_options,
        _namespaces,
        _security,
        _platform,
        _pull_policy,
    ):
        step(work, name, given)


def _resources(work: Translation, name: str, given: Config) -> None:
    quota, period = given.pop("cpu_quota", 0), given.pop("cpu_period", _CPU_PERIOD)
    if quota > 0 and ("cpus" in given or period < 0):
        work.refuse(work.at(name, "cpu_quota"), "write either cpus, or cpu_quota with a positive cpu_period")
    elif quota > 0:
        _move(work, name, "cpu_quota", f"{quota / period:.6f}", _MOVED["cpus"])
    for key, where in _MOVED.items():
        if (value := given.pop(key, -1)) != -1:
            _move(work, name, key, value, where)
    if "memswap_limit" in given:
        total, resources = given.pop("memswap_limit"), _inside(given, "deploy", "resources")
        memory = int(resources.get("limits", {}).get("memory", 0))
        if not memory or 0 <= total < memory:
            words = "this counts memory and swap together, so it needs a mem_limit that is not larger"
            work.refuse(work.at(name, "memswap_limit"), words)
        else:
            resources["swap_bytes"] = -1 if total < 0 else total - memory
            work.note(name, work.at(name, "memswap_limit"), "what exceeds the memory limit is the swap limit")
    if "mem_swappiness" in given:
        _inside(given, "deploy", "resources")["memory_swappiness"] = given.pop("mem_swappiness")


def _inside(given: Config, *keys: str) -> Config:
    for key in keys:
        given = given.setdefault(key, {})
    return given


def _move(work: Translation, name: str, key: str, value: int | str, where: str) -> None:
    *outer, last = where.split(".")
    section = _inside(work.services[name], "deploy", *outer)
    number = quantities.nano_cpus if last == "cpus" else int
    if number(str(section.setdefault(last, value))) != number(str(value)):
        work.refuse(work.at(name, key), f"deploy.{where} has another value: leave one out")
    more = ", so a task starts only on a node with that much unreserved" if "reservations" in outer else ""
    work.note(name, work.at(name, key), f"becomes deploy.{where}{more}")


def _restart(work: Translation, name: str, given: Config) -> None:
    if "restart_policy" in given.get("deploy", {}):
        return
    if given.get("restart", "no") == "no":
        _inside(given, "deploy")["restart_policy"] = {"condition": "none"}
        given["starts_again"] = True
        if "restart" not in given and not _runs_once(work, name):
            work.note(
                name,
                work.at(name),
                "without restart, a task that ends or loses its node is not replaced until the next "
                "deployment: write `restart: unless-stopped` for a server",
            )


def _runs_once(work: Translation, name: str) -> bool:
    waits = (each.get("depends_on") for each in work.services.values())
    return work.services[name]["deploy"].get("mode", "").endswith("job") or any(
        isinstance(each, dict) and each.get(name, {}).get("condition") == "service_completed_successfully"
        for each in waits
    )


def _process(work: Translation, name: str, given: Config) -> None:
    if given.get("entrypoint") in ([], [""]):
        if "command" in given:
            given["entrypoint"] = given.pop("command")
        else:
            work.refuse(
                work.at(name, "entrypoint"), "without an entrypoint a service needs a command: write it"
            )
    if given.get("healthcheck", {}).get("disable"):
        given["healthcheck"] = {"disable": True}
    if (runtime := given.pop("runtime", "runc")) == "nvidia":
        if "devices" not in given.get("deploy", {}).get("resources", {}).get("reservations", {}):
            given.setdefault("gpus", "all")
        work.note(
            name, work.at(name, "runtime"), "tasks get the GPUs that they ask for, or all of their node"
        )
    elif runtime != "runc":
        work.refuse(work.at(name, "runtime"), "a service can't choose its runtime: leave it out")


def _device_options(work: Translation, name: str, given: Config) -> None:
    for path_to in (("gpus",), ("deploy", "resources", "reservations", "devices")):
        requests = work.at(name, *path_to)
        for request in requests.value if isinstance(requests.value, list) else ():
            if (options := request.items.get("options")) is not None and options.value:
                work.refuse(options, "a service's devices take no options: leave them out")


def _namespaces(work: Translation, name: str, given: Config) -> None:
    if given.get("ipc") == "shareable":
        given["ipc"] = "private"
        work.note(name, work.at(name, "ipc"), "becomes private: no other task can join it")
    for key in ("ipc", "pid"):
        if given.get(key, "").startswith(("service:", "container:", "none")):
            work.refuse(
                work.at(name, key), "a task has its own namespace, or its node's: write host, or nothing"
            )
            del given[key]


def _security(work: Translation, name: str, given: Config) -> None:
    node, found, labels = work.at(name, "security_opt"), Config(), Config()
    for option in given.pop("security_opt", ()):
        key, value = [*re.split("[=:]", option, maxsplit=1), ""][:2]
        part, _, label = value.partition(":")
        if key == "no-new-privileges" and (said := yes_or_no(value or "true")) is not None:
            found["no_new_privileges"] = said
        elif key == "seccomp" and value:
            found["seccomp"] = _seccomp(work, node, option, value)
        elif key == "apparmor" and value in ("unconfined", "docker-default"):
            found["app_armor"] = AppArmorOptions(mode="disabled" if value == "unconfined" else "default")
        elif key == "label" and part in ("disable", "user", "role", "type", "level"):
            labels[part] = part == "disable" or label
            found["selinux_context"] = SELinuxContext(**labels)
        else:
            words = "services have no-new-privileges, seccomp, label and apparmor=unconfined"
            work.refuse(node, f"{option!r} is not supported in a cluster: {words}")
    if found:
        given["privileges"] = found


def _seccomp(work: Translation, node: Node, option: str, value: str) -> SeccompOptions | None:
    if value in ("unconfined", "builtin"):
        return SeccompOptions(mode="default" if value == "builtin" else value)
    item = next(
        each for each in node.within() if not isinstance(each.value, list) and reading.word(each) == option
    )
    try:
        profile = text_file.read(path(item.of(value)))
    except InvalidArgument as error:
        work.refuse(item, str(error))
        return None
    return SeccompOptions(mode="custom", profile=base64.b64encode(profile.encode()).decode())


def _platform(work: Translation, name: str, given: Config) -> None:
    if platform := given.pop("platform", ""):
        system, architecture = [*platform.split("/"), ""][:2]
        if not architecture and system != "linux":
            system, architecture = "linux", system
        if system != "linux":
            work.refuse(work.at(name, "platform"), "nodes run Linux: write linux/amd64 or linux/arm64")
        elif architecture:
            constraint = f"node.platform.arch=={architecture}"
            _inside(given, "deploy", "placement").setdefault("constraints", []).append(constraint)
            work.note(name, work.at(name, "platform"), f"becomes the constraint {constraint}")


def _pull_policy(work: Translation, name: str, given: Config) -> None:
    policy, node = given.pop("pull_policy", ""), work.at(name, "pull_policy")
    if policy and not _PULL.fullmatch(policy):
        work.refuse(node, f"{policy!r} is not one of always, missing, never, build")
    elif policy and "image" not in given:
        work.note(name, node, "each deployment builds the image, from the cache where nothing has changed")
    elif policy in ("missing", "if_not_present", "build"):
        work.note(
            name, node, "the image keeps its digest until its name changes, and nodes that lack it pull it"
        )
    elif policy == "never":
        given["resolve"] = "never"
        work.note(name, node, "the tag is not resolved to a digest, but nodes still try to pull it")
    elif policy:
        given["resolve"] = "always"
        work.note(
            name, node, "each deployment resolves the tag again, and updates the service if it has moved"
        )
