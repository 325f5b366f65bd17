"""Declare the flags of `service create` and `service update` that docker has, with docker's names.

A command gets them by these names, read to what they mean; one that was not given is None, False or empty.
"""

from typing import Any

import click

from cluster.values.addresses import address
from cluster.values.quantities import duration, nano_cpus, size
from shoal.cli.forms import Count, Option, flag, many, one, options, switch, value
from shoal.commands.services import service_flags as flags
from shoal.commands.services.service_extensions import extension_flags
from shoal.compose.syntax import command_words

_DURATION = value("duration", duration)
_SIZE = value("bytes", size)
_CPUS = value("decimal", nano_cpus)
_WORDS = value("command", command_words.split)
_ADDRESS = value("address", lambda text: str(address(text)))
_COUNT = Count(min=0)


def _progress(kind: str, noun: str) -> Option:
    """Return the flags of a rolling update or a rollback."""
    actions = "pause, continue or rollback" if kind == "update" else "pause or continue"
    return options(
        one(f"--{kind}-parallelism", f"Tasks replaced at a time in {noun}; 0: all", _COUNT),
        one(f"--{kind}-delay", f"Delay between batches of tasks in {noun}", _DURATION),
        one(f"--{kind}-monitor", f"Time to watch each new task for failure in {noun}", _DURATION),
        one(f"--{kind}-failure-action", f"Action when {noun} fails: {actions}"),
        one(f"--{kind}-max-failure-ratio", f"Fraction of tasks that may fail in {noun}", click.FLOAT),
        one(f"--{kind}-order", f"Order of {noun}: stop-first or start-first"),
    )


wait_options = options(
    flag("-d --detach", "Don't wait until the service has converged"),
    flag("-q --quiet", "Wait without showing progress"),
)

common_options = options(
    one("--replicas", "Number of tasks (default 1)", _COUNT),
    one("--max-concurrent", "Maximum number of a job's tasks that run at a time", Count(min=1)),
    one("--entrypoint", "The program, in place of the image's, with its first arguments", _WORDS),
    one("--hostname", "The containers' hostname"),
    one("-u --user", "The user to run as: name or id, with :group"),
    one("-w --workdir", "The working directory"),
    switch("--read-only", "Mount the root file system read-only"),
    switch("-t --tty", "Give the containers a terminal"),
    switch("--init", "Run a small init as process 1"),
    one("--stop-signal", "The signal that stops a container"),
    one("--stop-grace-period", "Time between the stop signal and SIGKILL: 10s", _DURATION),
    many("--cap-add", "A capability to add", value("capability", flags.capability)),
    many("--cap-drop", "A capability to drop", value("capability", flags.capability)),
    one("--isolation", "Isolation technology; Linux has only default"),
    one("--credential-spec", "Credential spec for Windows; refused", value("spec", flags.credential_spec)),
    one("--oom-score-adj", "The containers' OOM score adjustment: -1000 to 1000", click.INT),
    one("--limit-cpu", "CPU limit of each task: 0.5", _CPUS),
    one("--limit-memory", "Memory limit of each task: 64m", _SIZE),
    one("--limit-pids", "Process limit of each task", click.INT),
    one("--memory-swap", "Swap limit of each task", _SIZE),
    one("--memory-swappiness", "How readily memory is swapped out: 0 to 100; -1 for the default", click.INT),
    one("--reserve-cpu", "CPUs to reserve for each task on its node", _CPUS),
    one("--reserve-memory", "Memory to reserve for each task on its node", _SIZE),
    one("--restart-condition", "When to replace a task that ended: none, on-failure, any"),
    one("--restart-delay", "Delay between restart attempts: 5s", _DURATION),
    one("--restart-max-attempts", "Maximum number of restart attempts", _COUNT),
    one("--restart-window", "Time window in which restart attempts are counted", _DURATION),
    one("--replicas-max-per-node", "Maximum number of tasks on one node", _COUNT),
    one("--endpoint-mode", "Service discovery: vip (a virtual IP) or dnsrr (DNS round robin)"),
    one("--log-driver", "The log driver: json-file, local, journald, syslog, gelf, fluentd, loki or none"),
    many("--log-opt", "An option of the log driver: max-size=10m"),
    one("--health-cmd", "The health check command"),
    one("--health-interval", "Time between health checks", _DURATION),
    one("--health-timeout", "Timeout of a health check", _DURATION),
    one("--health-retries", "Failed health checks in a row that make a task unhealthy", _COUNT),
    one("--health-start-period", "Start period, in which failed health checks don't count", _DURATION),
    one("--health-start-interval", "Time between health checks in the start period", _DURATION),
    flag("--no-healthcheck", "Ignore the image's health check"),
    _progress("update", "an update"),
    _progress("rollback", "a rollback"),
    flag("--no-resolve-image", "Don't pin the image to its present digest"),
    flag("--with-registry-auth", "Give the nodes your credential for the image's registry"),
    wait_options,
)

_PORTS = value("port", flags.ports)
_NETWORK = value("network", flags.network)
_MOUNT = value("mount", flags.mount)
_SECRET = value("secret", flags.secret)
_CONFIG = value("config", flags.config)
_ULIMIT = value("ulimit", flags.ulimit)
_PREFERENCE = value("preference", flags.preference)
_HOST = value("host", flags.host)

create_options = options(
    one("--name", "The service's name (default: a generated one)"),
    one(
        "--mode",
        "The service mode. Global: one task on every node. Jobs run to completion",
        click.Choice(["replicated", "global", "replicated-job", "global-job"]),
        default="replicated",
    ),
    many("-p --publish", "Publish a port, by default on the routing mesh: 8080:80", _PORTS),
    many("-e --env", "An environment variable: NAME=VALUE, or NAME for yours"),
    many("--env-file", "A file of environment variables"),
    many("-l --label", "A label of the service: NAME=VALUE"),
    many("--container-label", "A label of the containers: NAME=VALUE"),
    many("--network", "A network to attach to", _NETWORK),
    many("--mount", "A mount: type=volume,source=data,target=/data", _MOUNT),
    many("--secret", "A secret: a name, or source=key,target=/etc/key,mode=0440", _SECRET),
    many("--config", "A config: a name, or source=app,target=/etc/app.conf", _CONFIG),
    many("--constraint", "A placement constraint: node.labels.zone==a"),
    many("--placement-pref", "A placement preference: spread=node.labels.zone", _PREFERENCE),
    many("--generic-resource", "A generic resource to reserve for each task: gpu=2"),
    many("--group", "A supplementary group of the user"),
    many("--host", "An entry of /etc/hosts: name:address", _HOST),
    many("--dns", "A name server", _ADDRESS),
    many("--dns-option", "A resolver option"),
    many("--dns-search", "A search domain"),
    many("--sysctl", "A kernel parameter of the container: NAME=VALUE"),
    many("--ulimit", "A resource limit: nofile=1024:2048", _ULIMIT),
    extension_flags(update=False),
    common_options,
)


def _list(name: str, noun: str, by: str, type: Any = None) -> Option:
    """`--NAME-add` and `--NAME-rm`."""
    return options(
        many(f"--{name}-add", f"Add or change {noun}", type), many(f"--{name}-rm", f"Remove {noun}, {by}")
    )


update_options = options(
    one("--image", "A new image"),
    one("--args", "New arguments, as one string", _WORDS),
    flag("--force", "Replace all tasks even if nothing changes"),
    flag("--rollback", "Return to the specification before the last update"),
    _list("env", "a variable", "by its name"),
    _list("label", "a label", "by its name"),
    _list("container-label", "a container label", "by its name"),
    many("--publish-add", "Publish a port: 8080:80", _PORTS),
    many("--publish-rm", "Remove a published port, by its target port: 80", _PORTS),
    _list("network", "a network", "by name or id", _NETWORK),
    _list("mount", "a mount", "by its path", _MOUNT),
    _list("secret", "a secret", "by its name", _SECRET),
    _list("config", "a config", "by its name", _CONFIG),
    _list("constraint", "a constraint", "as it was written"),
    many("--placement-pref-add", "Add a placement preference", _PREFERENCE),
    many("--placement-pref-rm", "Remove a placement preference", _PREFERENCE),
    _list("generic-resource", "a generic resource", "by its kind"),
    _list("group", "a group of the user", "by its name"),
    _list("host", "a line of /etc/hosts", "by name or NAME:ADDRESS", _HOST),
    _list("dns", "a name server", "by its address", _ADDRESS),
    _list("dns-option", "a resolver option", "as it was written"),
    _list("dns-search", "a search domain", "by its name"),
    _list("sysctl", "a kernel parameter", "by its name"),
    _list("ulimit", "a resource limit", "by its name", _ULIMIT),
    extension_flags(update=True),
    common_options,
)
