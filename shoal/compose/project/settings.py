"""Translate the settings of a Compose container into those of a service: limits, restarts, security."""

import base64
import re

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.container import USUAL_SHARES, checked
from cluster.extensions.container import label as option_label
from cluster.extensions.readiness import tcp_ports
from cluster.spec import AppArmorOptions, SeccompOptions, SELinuxContext
from cluster.validation.specs import is_swarm_name
from cluster.values import quantities, text_file
from cluster.values.booleans import yes_or_no
from cluster.values.stack_label import COMPOSE_NAME, EXPOSE
from shoal.compose.project.origin import path
from shoal.compose.project.translation import Translation
from shoal.compose.sections.container_options import reserved_devices
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongService
from shoal.compose.syntax.node import Node

_CPU_PERIOD = 100_000
_WITHOUT_EFFECT = {
    "attach": "no effect: a deployment shows no logs; `shoal service logs` does",
    "develop": "no effect: it is for `docker compose watch`",
    "expose": "no effect: services reach all ports of each other on a network that they share",
    "pull_refresh_after": "no effect: pull_policy decides when a tag is resolved again",
}
_CONDITIONS = {"always": "any", "unless-stopped": "any", "no": "none"}
"""Compose takes the values of `restart` as a restart policy's condition, too."""
_PULL = re.compile(r"always|never|build|missing|if_not_present|refresh|daily|weekly|every_(?:[0-9]+[wdhms])+")


def translate(work: Translation, name: str, given: LongService) -> None:
    """Translate one service."""
    if work.safe and (exposed := tcp_ports(given.pop("expose", []))):
        given.setdefault("deploy", {}).setdefault("labels", {})[EXPOSE] = ",".join(map(str, exposed))
    if not is_swarm_name(f"{work.name}_{name}"):
        given.setdefault("deploy", {}).setdefault("labels", {})[COMPOSE_NAME] = "true"
    for key in ("attach", "develop", "expose", "pull_refresh_after"):
        if given.pop(key, None):
            work.note(name, key, _WITHOUT_EFFECT[key])
    for step in (
        _resources,
        _container_options,
        _restart,
        _process,
        _device_options,
        _namespaces,
        _security,
        _platform,
        _pull_policy,
    ):
        step(work, name, given)


def _resources(work: Translation, name: str, given: LongService) -> None:
    def moved(key: str, where: str, value: int | str, there: int | str, more: str = "") -> None:
        number = quantities.nano_cpus if where.endswith("cpus") else int
        if number(str(there)) != number(str(value)):
            work.refuse(
                work.at(name, key), f"deploy.{where} has another value: remove one of the two settings"
            )
        work.note(name, key, f"becomes deploy.{where}{more}")

    deploy = given.setdefault("deploy", {})
    resources = deploy.setdefault("resources", {})
    limits, reserved = resources.get("limits", {}), resources.get("reservations", {})
    quota, period = given.pop("cpu_quota", 0), given.pop("cpu_period", _CPU_PERIOD)
    if quota > 0 and ("cpus" in given or period < 0):
        work.refuse(work.at(name, "cpu_quota"), "write either cpus, or cpu_quota with a positive cpu_period")
    elif quota > 0:
        cpus = f"{quota / period:.6f}"
        moved("cpu_quota", "resources.limits.cpus", cpus, limits.setdefault("cpus", cpus))
    if cpus := given.pop("cpus", ""):
        moved("cpus", "resources.limits.cpus", cpus, limits.setdefault("cpus", cpus))
    if (amount := given.pop("mem_limit", -1)) != -1:
        moved("mem_limit", "resources.limits.memory", amount, limits.setdefault("memory", str(amount)))
    if (amount := given.pop("pids_limit", -1)) != -1:
        moved("pids_limit", "resources.limits.pids", amount, limits.setdefault("pids", amount))
    if (amount := given.pop("mem_reservation", -1)) != -1:
        there = reserved.setdefault("memory", str(amount))
        more = ", so a task starts only on a node with that much unreserved"
        moved("mem_reservation", "resources.reservations.memory", amount, there, more)
        resources["reservations"] = reserved
    if (amount := given.pop("scale", -1)) != -1:
        moved("scale", "replicas", amount, deploy.setdefault("replicas", amount))
    if limits:
        resources["limits"] = limits
    if "memswap_limit" in given:
        total, memory = given.pop("memswap_limit"), int(limits.get("memory", 0))
        if not memory or 0 <= total < memory:
            message = "this counts memory and swap together, so it needs a mem_limit that is not larger"
            work.refuse(work.at(name, "memswap_limit"), message)
        else:
            resources["swap_bytes"] = -1 if total < 0 else total - memory
            work.note(name, "memswap_limit", "the swap limit is this value minus the memory limit")
    if "mem_swappiness" in given:
        resources["memory_swappiness"] = given.pop("mem_swappiness")


def _container_options(work: Translation, name: str, given: LongService) -> None:
    """Turn the keys that a stack file can't have, or ignores, into the labels of container options."""
    shares = given.pop("cpu_shares", 0)
    options = {
        ("cpu_shares", "cpu-shares"): "" if shares in (0, USUAL_SHARES) else str(shares),
        ("cpuset", "cpuset-cpus"): given.pop("cpuset", ""),
        ("device_cgroup_rules", "device-cgroup-rule"): ",".join(given.pop("device_cgroup_rules", ())),
        ("userns_mode", "userns"): given.pop("userns_mode", ""),
    }
    for (key, option), text in options.items():
        try:
            if text:
                given["deploy"].setdefault("labels", {}).setdefault(
                    option_label(option), checked(option)(text)
                )
        except InvalidArgument as error:
            work.refuse(work.at(name, key), str(error))


def _restart(work: Translation, name: str, given: LongService) -> None:
    if (policy := given.get("deploy", {}).get("restart_policy")) is not None:
        if (condition := policy.get("condition", "")) in _CONDITIONS:
            policy["condition"] = _CONDITIONS[condition]
        return
    if given.get("restart", "no") == "no":
        given["deploy"]["restart_policy"] = {"condition": "none"}
        given["starts_again"] = True
        given["restart_unset"] = "restart" not in given


def _process(work: Translation, name: str, given: LongService) -> None:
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
        if not reserved_devices(given):
            given.setdefault("gpus", "all")
        work.note(name, "runtime", "tasks get the GPUs that they ask for, or all GPUs of their node")
    elif runtime != "runc":
        work.refuse(work.at(name, "runtime"), "a service can't choose its runtime: leave it out")


def _device_options(work: Translation, name: str, given: LongService) -> None:
    for path_to in (("gpus",), ("deploy", "resources", "reservations", "devices")):
        requests = work.at(name, *path_to)
        for request in requests.value if isinstance(requests.value, list) else ():
            if (options := request.items.get("options")) is not None and options.value:
                work.refuse(options, "a service's devices take no options: leave them out")


def _namespaces(work: Translation, name: str, given: LongService) -> None:
    if given.get("ipc") == "shareable":
        given["ipc"] = "private"
        work.note(name, "ipc", "becomes private: no other task can join it")
    for key in ("ipc", "pid"):
        if given.get(key, "").startswith(("service:", "container:", "none")):
            work.refuse(
                work.at(name, key),
                "a task can use only its own namespace or its node's: set this to host, or remove it",
            )
            del given[key]


def _security(work: Translation, name: str, given: LongService) -> None:
    node = work.at(name, "security_opt")
    for option in given.pop("security_opt", ()):
        key, value = [*re.split("[=:]", option, maxsplit=1), ""][:2]
        part, _, label = value.partition(":")
        privileges = given.setdefault("privileges", {})
        if key == "no-new-privileges" and (enabled := yes_or_no(value or "true")) is not None:
            privileges["no_new_privileges"] = enabled
        elif key == "seccomp" and value:
            privileges["seccomp"] = _seccomp(work, node, option, value)
        elif key == "apparmor" and value in ("unconfined", "docker-default"):
            privileges["app_armor"] = AppArmorOptions(mode="disabled" if value == "unconfined" else "default")
        elif key == "label" and part in ("disable", "user", "role", "type", "level"):
            context = privileges.get("selinux_context", SELinuxContext())
            privileges["selinux_context"] = replace(context, **{part: part == "disable" or label})
        else:
            supported = "services have no-new-privileges, seccomp, label and apparmor=unconfined"
            work.refuse(node, f"{option!r} is not supported in a cluster: {supported}")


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


def _platform(work: Translation, name: str, given: LongService) -> None:
    if platform := given.pop("platform", ""):
        system, architecture = [*platform.split("/"), ""][:2]
        if not architecture and system != "linux":
            system, architecture = "linux", system
        if system != "linux":
            work.refuse(work.at(name, "platform"), "nodes run Linux: write linux/amd64 or linux/arm64")
        elif architecture:
            constraint = f"node.platform.arch=={architecture}"
            given["deploy"].setdefault("placement", {}).setdefault("constraints", []).append(constraint)
            work.note(name, "platform", f"becomes the constraint {constraint}")


def _pull_policy(work: Translation, name: str, given: LongService) -> None:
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
