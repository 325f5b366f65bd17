"""A service's variables are read here with the contents of the secrets that supply them. Pure."""

import base64
import posixpath

from cluster.extensions.secret_env import stored_variables
from cluster.objects import Secret, Service
from cluster.spec import ContainerSpec, SecretReference
from manager.store import View


def secret_files(service: Service, *views: View) -> dict[str, str]:
    """Return the contents of a service's secrets by their paths, each from the first view that has it."""
    return {
        posixpath.join("/run/secrets", each.file.name): _content(each, views)
        for each in container_of(service).secrets or ()
        if each.file is not None
    }


def variables_of(service: Service, *views: View) -> dict[str, str]:
    """Return a service's variables. As in the official images, a secret at NAME_FILE stands for NAME."""
    container, files = container_of(service), secret_files(service, *views)
    variables = {}
    for name, _, value in (each.partition("=") for each in container.env or ()):
        variables[name.removesuffix("_FILE")] = files.get(value, value)
    of_secrets = stored_variables(service.spec.labels, container)
    return variables | {name: _content(each, views) for name, each in of_secrets.items()}


def _content(reference: SecretReference, views: tuple[View, ...]) -> str:
    secret = next(filter(None, (view.get(Secret, reference.secret_id) for view in views)), None)
    return base64.b64decode(secret.spec.data).decode(errors="replace").rstrip("\n") if secret else ""


def container_of(service: Service) -> ContainerSpec:
    """Return a service's container spec."""
    return service.spec.task_template.container_spec or ContainerSpec()
