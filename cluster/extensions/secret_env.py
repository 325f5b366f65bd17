"""A service's secrets can be environment variables of its processes, too.

The label names secrets that the service has already, so that rights, rotation and delivery are those of its
files. The node fills in the values, and keeps them in memory only.
"""

import re
from collections.abc import Iterator

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Form, Labels, Option, Who
from cluster.spec import ContainerSpec, SecretReference, ServiceSpec
from cluster.values.stack_label import STACK

LABEL = "shoal.secret-env"
MAX_VARIABLE = (128 << 10) - 1
"""Linux starts no program with a longer NAME=VALUE (MAX_ARG_STRLEN, which counts a final NUL)."""
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*", re.ASCII)


def _variables(text: str) -> dict[str, str]:
    variables: dict[str, str] = {}
    for item in text.split(","):
        name, _, secret = (part.strip() for part in item.partition("="))
        if not _NAME.fullmatch(name) or not secret:
            raise InvalidArgument(f"write VARIABLE=SECRET, such as DB_PASSWORD=db, not {item.strip()!r}")
        if variables.setdefault(name, secret) != secret:
            raise InvalidArgument(f"the variable {name} is given twice")
    return variables


def secret_variables(labels: Labels, container: ContainerSpec | None) -> dict[str, SecretReference]:
    """Return a service's secrets by the variables that get them. Raises InvalidArgument if it lacks one."""
    references = (container.secrets if container else None) or ()
    known = {each.secret_name: each for each in references}
    if stack := (labels or {}).get(STACK):
        known = {name.removeprefix(f"{stack}_"): each for name, each in known.items()} | known
    known |= {each.file.name: each for each in references if each.file is not None}
    wanted = _OPTION.get(labels) or {}
    for name, secret in wanted.items():
        if secret not in known:
            # Its text is left out: whoever takes the option for --env has written the password there.
            has = ", ".join(
                sorted({each.file.name if each.file else each.secret_name for each in references})
            )
            raise InvalidArgument(
                f"label {LABEL}: {name} names no secret of the service, which has {has or 'none'}: give it "
                "the secret with --secret or --secret-add, or under secrets in a Compose file"
            )
    return {name: known[secret] for name, secret in wanted.items()}


def stored_variables(labels: Labels, container: ContainerSpec | None) -> dict[str, SecretReference]:
    """Return the same for a spec that is stored: a label that an earlier release let through is off."""
    try:
        return secret_variables(labels, container)
    except InvalidArgument:
        return {}


def variable(name: str, secret: str, data: bytes) -> str:
    """Return NAME=VALUE for a secret's content, without one final line end. Raises InvalidArgument."""
    refusal = f"secret {secret} can't be the variable {name}"
    value = data[:-2] if data.endswith(b"\r\n") else data.removesuffix(b"\n")
    if b"\0" in value:
        raise InvalidArgument(f"{refusal}: it has a NUL byte. Use its file, or encode it as base64")
    if len(name) + 1 + len(value) > MAX_VARIABLE:
        raise InvalidArgument(f"{refusal}: Linux allows less than 128 KiB for a variable. Use its file")
    try:
        return f"{name}={value.decode()}"
    except UnicodeDecodeError:
        raise InvalidArgument(
            f"{refusal}: it is no UTF-8 text. Use its file, or encode it as base64"
        ) from None


def _overridden(spec: ServiceSpec) -> Iterator[str]:
    if wanted := _OPTION.get(spec.labels):
        container = spec.task_template.container_spec or ContainerSpec()
        for name in sorted(wanted.keys() & {text.partition("=")[0] for text in container.env or ()}):
            yield f"the service's variable {name} has no effect: label {LABEL} gives it a secret's value"


_OPTION = Option(
    LABEL,
    _variables,
    "Environment variable with the value of one of the service's secrets: VARIABLE=SECRET",
    "DB_PASSWORD=db",
    form=Form.LIST,
    on_nodes=True,
)
SECRET_ENV = Extension(
    "Secrets as variables",
    "how-to/secrets.md#read-it-from-a-variable",
    [_OPTION],
    who=Who.TEAM,
    build=lambda spec: secret_variables(spec.labels, spec.task_template.container_spec),
    doubts=_overridden,
    replaces_tasks=True,
)
