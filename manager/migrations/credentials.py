"""The first formats stored logins without their registry, and issued certificates without their authority."""

from msgspec.structs import replace

from cluster.extensions.http import is_acme_secret
from cluster.objects import Secret, Service
from cluster.rbac import CERTIFICATE_OF, DIRECTORY
from cluster.values.logins import bound
from manager.migrations.step import each
from manager.store import View
from manager.versions.payloads import NUMBER


def _with_bound_login(_: View, service: Service) -> Service:
    """A login without a registry would be sent to that of any later image."""
    return replace(service, registry_auth=bound(service.registry_auth, service.spec.task_template.image))


def _with_authority(view: View, secret: Secret) -> Secret:
    """The label stays empty, as the authority is not sure: so the certificate is kept until it expires."""
    cluster, labels = view.cluster(), secret.spec.labels or {}
    has_account = cluster is not None and bool(cluster.acme.directory)
    if not (has_account and is_acme_secret(secret.spec.name) and labels.keys() <= {NUMBER, CERTIFICATE_OF}):
        return secret
    return replace(secret, spec=replace(secret.spec, labels={**labels, DIRECTORY: ""}))


STEPS = (each(Service, _with_bound_login), each(Secret, _with_authority))
