"""Take the command lines that the first release took and docker refuses, and warn where a line now means
something else."""

import os
from collections.abc import Iterable, Mapping
from typing import Any

from cluster.errors import InvalidArgument
from cluster.spec import ServiceSpec
from cluster.values import pairs
from shoal.cli.output import eprint
from shoal.compose.syntax import command_words


def warn(sentence: str) -> None:
    """Print a warning on standard error."""
    eprint(f"warning: {sentence}")


def labels(items: Iterable[str], flag: str) -> dict[str, str]:
    """Parse labels; a name with blanks gets a warning. Raises InvalidArgument for one without a name."""
    parsed = pairs.pairs(items, flag)
    for name in parsed:
        try:
            pairs.labels([name], flag)
        except InvalidArgument:
            warn(f"{flag}: the name {name!r} holds blanks, which docker refuses")
    return parsed


def split_command(text: str) -> list[str]:
    """Split `--entrypoint` or `--args` as a shell would; at blanks if a quote has no end."""
    try:
        arguments = command_words.split(text)
    except ValueError as error:
        warn(f"{error}, which docker refuses: the text is split at blanks")
        return text.split()
    if arguments != text.split():
        warn("the command is split as a shell would; an older version of Shoal split it at every blank")
    return arguments


def warn_of_variables(items: Iterable[str], flag: str) -> None:
    """Warn of each name alone that takes its value from the caller's environment."""
    for name in (item for item in items if "=" not in item and item in os.environ):
        warn(f"{flag} {name} takes the value from your environment; an older version of Shoal gave it none")


def warn_of_update(spec: ServiceSpec, flags: Mapping[str, Any]) -> None:
    """Warn of the flags of `service update` that the first release applied otherwise to this service."""
    warn_of_variables(flags["env_add"], "--env-add")
    for kind in ("label", "container-label"):
        added, removed = (flags[f"{kind}_{verb}".replace("-", "_")] for verb in ("add", "rm"))
        for name in sorted({item.partition("=")[0] for item in added} & set(removed)):
            warn(
                f"--{kind}-add and --{kind}-rm both name {name}: it is kept; "
                "an older version of Shoal removed it"
            )
        for item in (item for item in removed if "=" in item):
            warn(
                f"--{kind}-rm {item} removes {item.partition('=')[0]}; "
                "an older version of Shoal removed nothing"
            )
    mounts = [mount.target for mount in flags["mount_add"]]
    for kind, added in (("mount", mounts), ("constraint", flags["constraint_add"])):
        for name in sorted(set(added) & set(flags[f"{kind}_rm"])):
            warn(
                f"--{kind}-add and --{kind}-rm both name {name}: it is removed; "
                "an older version of Shoal kept it"
            )
    if flags["health_cmd"] == "":
        warn("an empty --health-cmd removes the service's command; an older version of Shoal kept it")
    ports = (spec.endpoint_spec.ports if spec.endpoint_spec else None) or ()
    for gone in (port for given in flags["publish_rm"] for port in given):
        modes = {
            p.publish_mode for p in ports if (p.target_port, p.protocol) == (gone.target_port, gone.protocol)
        }
        if len(modes) > 1 and gone.publish_mode == "ingress":
            warn(
                f"--publish-rm {gone.target_port} keeps the port with mode=host; "
                "an older version of Shoal did not"
            )
