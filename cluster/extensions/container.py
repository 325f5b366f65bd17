"""Container options give a service's containers what `docker run` has flags for and Swarm's services lack.

The case of words does not count, nor do blanks and quotes around a value: a list in a Compose file keeps
those. An empty value counts as not set.
"""

import re
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from cluster.errors import InvalidArgument
from cluster.extensions.hooks import Hook, read_hooks
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.extensions.parsers import boolean, choice
from cluster.values.quantities import size, whole

PREFIX = "shoal.container."
ALL = "all"
USUAL_SHARES = 1024
"""A container has this CPU weight unless it asks for another."""

_CDI = re.compile(r"[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=[A-Za-z0-9][\w.:-]*", re.ASCII)
_GPU = re.compile(r"[A-Za-z0-9][\w.:-]*", re.ASCII)
_PERMISSIONS = re.compile("[rwm]{1,3}", re.IGNORECASE)
_GPU_VENDORS = ("nvidia.com", "amd.com")
_MAX_GPUS = 1000
_CPUS = re.compile(r"[0-9]{1,4}(-[0-9]{1,4})?")
_DEVICE_RULE = re.compile(r"[acb] ([0-9]{1,10}|\*):([0-9]{1,10}|\*) [rwm]{1,3}")
_MAX_SHARES = 262144


class DevicePath(NamedTuple):
    """A device path names a device node of the host, or a folder of them; `permissions` are of r, w, m."""

    source: str
    target: str
    permissions: str = "rwm"


class ContainerOptions(NamedTuple):
    """A service's containers have these options. Empty and 0 leave the node's default."""

    privileged: bool = False
    ipc: str = ""
    pid: str = ""
    cgroupns: str = ""
    shm_size: int = 0  # bytes
    device: tuple[DevicePath | str, ...] = ()
    """A text is a device's name in the Container Device Interface (CDI): vendor.com/class=name."""
    gpus: tuple[str, ...] = ()
    """By number or name; `all` is one."""
    post_start: tuple[Hook, ...] = ()
    pre_stop: tuple[Hook, ...] = ()
    cpu_shares: int = 0
    cpuset_cpus: str = ""
    device_cgroup_rule: tuple[str, ...] = ()
    userns: str = ""
    """`host` grants nothing: a node that remaps its containers' users rejects the task."""

    @property
    def paths(self) -> list[DevicePath]:
        """These devices are named by a path."""
        return [each for each in self.device if isinstance(each, DevicePath)]

    @property
    def described(self) -> list[str]:
        """These devices have a CDI name."""
        return [each for each in self.device if isinstance(each, str)]

    def lacking(self, offered: Collection[str] | None) -> list[str]:
        """Return the CDI devices and GPUs that a node does not offer. With None, it lists no devices."""
        if offered is None:
            return []
        gpus = {id: {f"{vendor}/gpu={id}" for vendor in _GPU_VENDORS} for id in self.gpus}
        return [
            *(name for name in self.described if name not in offered),
            *("GPU" if id == ALL else f"GPU {id}" for id, names in gpus.items() if names.isdisjoint(offered)),
        ]

    def power(self) -> list[str]:
        """Return the privileges over the node that these options give, in words."""
        shared = [kind for kind in ("ipc", "pid", "cgroupns") if getattr(self, kind) == "host"]
        return [
            *(["privileged mode"] if self.privileged else []),
            *(f"the node's {_NAMESPACES[kind]} namespace" for kind in shared),
            *(f"the device {each}" for each in (*(path.source for path in self.paths), *self.described)),
            *(f"the devices {rule}" for rule in self.device_cgroup_rule),
            *(["GPUs"] if self.gpus else []),
            *(["a privileged hook"] if any(h.privileged for h in (*self.post_start, *self.pre_stop)) else []),
        ]


_NAMESPACES = {"ipc": "IPC", "pid": "PID", "cgroupns": "cgroup"}


def container_options(labels: Labels) -> ContainerOptions:
    """Return the options of a service's containers. A bad value counts as not set."""
    return ContainerOptions(**CONTAINER.parse(labels))


def privilege_labels(labels: Labels) -> dict[str, str]:
    """Return those of a service's labels that give its containers privileges over their node."""
    given = ((key, text) for key, text in (labels or {}).items() if key in CONTAINER.by_label)
    return {key: text for key, text in sorted(given) if container_options({key: text}).power()}


def label(name: str) -> str:
    """Return the label that stands for a flag of `docker run`."""
    return PREFIX + name


def checked(name: str) -> Callable[[str], str]:
    """Return a function that passes on a flag's value, or raises InvalidArgument if it is bad or empty."""

    def read(text: str) -> str:
        if (option := CONTAINER.by_label[label(name)]).parser(text) is None:
            raise InvalidArgument(f"the value is empty: write for example {option.example}")
        return text

    return read


def _bare(value: str) -> str:
    text = value.strip()
    quoted = len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" and text[0] not in text[1:-1]
    return text[1:-1].strip() if quoted else text


def _devices(text: str) -> tuple[DevicePath | str, ...]:
    return tuple(_device(part.strip()) for part in text.split(","))


def _device(text: str) -> DevicePath | str:
    """As docker reads it: a second part of r, w and m alone says what is allowed."""
    if _CDI.fullmatch(text):
        return text
    source, *rest = text.split(":")
    permissions = rest.pop().lower() if rest and _PERMISSIONS.fullmatch(rest[-1]) else "rwm"
    target = rest.pop() if rest else source
    if rest or not source.startswith("/") or not target.startswith("/"):
        raise InvalidArgument(
            f"{text!r} is no device: write /dev/NAME, /dev/NAME:/dev/OTHER:rw or vendor.com/class=name"
        )
    return DevicePath(source, target, permissions)


def _gpus(text: str) -> tuple[str, ...]:
    if text.lower() == ALL:
        return (ALL,)
    if (count := whole(text, _MAX_GPUS)) is not None:
        return tuple(map(str, range(count)))
    key, _, names = text.partition("=")
    gpus = tuple(name.strip() for name in names.split(","))
    if key.strip().lower() != "device" or not all(map(_GPU.fullmatch, gpus)):
        raise InvalidArgument(f"{text!r} names no GPUs: write all, a number, or device=0,1")
    return gpus


def _shares(text: str) -> int:
    if (shares := whole(text, _MAX_SHARES)) is None or shares == 1:
        raise InvalidArgument(f"{text!r} is no CPU weight: write a number from 2 to {_MAX_SHARES}")
    return shares


def _cpus(text: str) -> str:
    parts = [part.strip() for part in text.split(",")]
    if not all(
        _CPUS.fullmatch(each) and int(each.split("-")[0]) <= int(each.split("-")[-1]) for each in parts
    ):
        raise InvalidArgument(f"{text!r} names no CPUs: write for example 0-3 or 0,2")
    return ",".join(parts)


def _device_rules(text: str) -> tuple[str, ...]:
    rules = tuple(part.strip().lower() for part in text.split(","))
    if not all(map(_DEVICE_RULE.fullmatch, rules)):
        raise InvalidArgument(f"{text!r} is no device rule: write TYPE MAJOR:MINOR ACCESS, as in c 189:* rwm")
    return rules


def _option(
    name: str, parser: Callable[[str], Any], help: str, example: str, form: Form = Form.VALUE
) -> Option[Any]:
    return Option(
        label(name),
        lambda text: parser(bare) if (bare := _bare(text)) else None,
        help,
        example,
        form=form,
        flag=f"--{name}",
        who=Who.BY_VALUE,
        sensitive=parser is read_hooks,
        from_flag=checked(name),
    )


_OWN_OR_HOST = choice("private", "host", any_case=True)
CONTAINER: Extension = Extension(
    "Container options",
    "reference/services.md#gpus-and-devices",
    [
        _option("privileged", boolean, "Give the containers all privileges on their node", "true", Form.FLAG),
        _option("ipc", _OWN_OR_HOST, "IPC namespace: private or host", "host"),
        _option("pid", choice("host", any_case=True), "PID namespace; host shows all processes", "host"),
        _option("cgroupns", _OWN_OR_HOST, "Cgroup namespace: private or host", "host"),
        _option("shm-size", size, "Size of /dev/shm (default 64m)", "256m"),
        _option("device", _devices, "Device: PATH, PATH:TARGET:rw or a CDI name", "/dev/fuse", Form.LIST),
        _option("gpus", _gpus, "GPUs: all, a number, or device=0,1", "all"),
        _option("post-start", read_hooks, "Lifecycle hook: a command after the start", "/bin/warm-up"),
        _option("pre-stop", read_hooks, "Lifecycle hook: a command before the stop signal", "sleep 5"),
        _option("cpu-shares", _shares, "Weight among containers that compete for CPUs (default 1024)", "512"),
        _option("cpuset-cpus", _cpus, "CPUs of the node that the containers may use", "0-3"),
        _option(
            "device-cgroup-rule",
            _device_rules,
            "Devices that may be opened, by number",
            "c 189:* rwm",
            Form.LIST,
        ),
        _option(
            "userns",
            choice("host", any_case=True),
            "User namespace; host needs a node without userns-remap",
            "host",
        ),
    ],
    replaces_tasks=True,
)
