"""/shoal/cluster/format shows the cluster's format, and /shoal/cluster/finalize raises it to the newest."""

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.errors import FailedPrecondition
from cluster.objects import Node
from cluster.objects.formats import NEWEST_FORMAT, Format, format_of
from cluster.states import Role
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import read
from manager.migrations.chain import migrate
from manager.store import Transaction, View
from manager.store.format import cluster_format, is_finalized, older_nodes, with_release


class NodeFormat(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A node runs this release, which reads formats up to `format`; 0: it is too old, or not known yet."""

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
    older_managers: list[str]
    """These managers must be upgraded before `finalize`, as must the older workers among `Nodes`."""
    nodes: list[NodeFormat]
    waiting: tuple[str, ...] = ()
    """These features are off until the upgrade is finalized."""
    privileges: dict[str, list[str]] = {}
    """This is empty; the previous version's `shoal cluster finalize` reads it."""


@documented(returns=FormatStatus)
async def show_format(request: web.Request) -> web.Response:
    """Show the cluster's format, and each node's version of Shoal."""
    return answer(_status((await read(request)).view))


@documented(returns=FormatStatus)
async def finalize(request: web.Request) -> web.Response:
    """Finalize an upgrade.

    Afterwards no node can be downgraded. It is safe to repeat.
    """

    def raise_format(tx: Transaction) -> None:
        if is_finalized(tx):
            return
        if older := older_nodes(tx):
            names = ", ".join(map(with_release, older))
            raise FailedPrecondition(f"the upgrade can't be finalized yet: first upgrade or remove {names}")
        tx.update(replace(cluster_of(tx), format=NEWEST_FORMAT.value))

    access = request.app[ACCESS]
    await access.confirmed()
    await migrate(access.store)  # a leader that has just begun may not have ended it
    await writes(request).update_retrying(raise_format)
    return answer(_status(access.store.view()))


def _status(view: View) -> FormatStatus:
    current = cluster_format(view)
    return FormatStatus(
        format=current,
        newest=NEWEST_FORMAT,
        finalized=is_finalized(view),
        oldest_release=Format(current).release,
        older_managers=[node.display_name for node in older_nodes(view) if node.role is Role.MANAGER],
        nodes=[
            NodeFormat(
                id=node.id,
                hostname=node.description.hostname,
                role=node.role,
                release=node.description.engine.version,
                format=format_of(node.description),
            )
            for node in view.all(Node)
        ],
    )
