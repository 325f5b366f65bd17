"""/shoal/cluster/format shows the cluster's format, and /shoal/cluster/finalize raises it to the newest."""

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.request import flag
from cluster.errors import FailedPrecondition
from cluster.objects import Node
from cluster.objects.formats import NEWEST_FORMAT, Format, format_of, release_of
from cluster.states import Role
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import read, seen
from manager.store import Transaction, View
from manager.store.format import cluster_format, older_managers, waiting_features, with_release, withheld


class NodeFormat(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A node runs this release, which reads formats up to `format`; 0: it has not described itself."""

    id: str = msgspec.field(name="ID")
    hostname: str
    role: Role
    release: str
    format: int


class FormatStatus(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This is the response of both routes."""

    format: int
    newest: int
    finalized: bool
    oldest_release: str
    """Managers can go back as far as this release."""
    waiting: list[str]
    """These features are off until the upgrade is finalized."""
    older_managers: list[str]
    """These managers must be upgraded before that."""
    privileges: dict[str, list[str]]
    """These services have these labels, which finalizing puts into effect."""
    nodes: list[NodeFormat]


@documented(returns=FormatStatus)
async def show_format(request: web.Request) -> web.Response:
    """Show the cluster's format, and each node's version of Shoal."""
    view = (await read(request)).view
    return answer(_status(view, seen(request, view)))


@documented(
    Query("allowPrivileges", "Confirm the stored labels that give privileges from now on", bool),
    returns=FormatStatus,
)
async def finalize(request: web.Request) -> web.Response:
    """Finalize an upgrade.

    Afterwards the managers can't be downgraded. It is safe to repeat.
    """

    def raise_format(tx: Transaction) -> None:
        if cluster_format(tx) >= NEWEST_FORMAT:
            return
        if older := older_managers(tx):
            names = ", ".join(map(with_release, older))
            raise FailedPrecondition(f"the upgrade can't be finalized yet: first upgrade or demote {names}")
        if (services := withheld(tx, tx)) and not flag(request, "allowPrivileges"):
            names = "; ".join(f"{name}: {', '.join(labels)}" for name, labels in services.items())
            raise FailedPrecondition(
                f"labels that had no effect so far would give new tasks access to their nodes ({names}): "
                "remove them, or add --allow-privileges"
            )
        tx.update(replace(cluster_of(tx), format=NEWEST_FORMAT.value))

    access = request.app[ACCESS]
    await access.confirmed()
    await writes(request).update_retrying(raise_format)
    view = access.store.view()
    return answer(_status(view, view))


def _status(view: View, visible: View) -> FormatStatus:
    current = cluster_format(view)
    return FormatStatus(
        format=current,
        newest=NEWEST_FORMAT,
        finalized=current >= NEWEST_FORMAT,
        oldest_release=Format(min(current, NEWEST_FORMAT)).release,
        waiting=waiting_features(view),
        older_managers=[node.display_name for node in older_managers(view)],
        privileges=withheld(view, visible),
        nodes=[
            NodeFormat(
                id=node.id,
                hostname=node.description.hostname,
                role=node.role,
                release=release_of(node.description),
                format=format_of(node.description) or 0,
            )
            for node in view.all(Node)
        ],
    )
