"""The API shows the key epochs of encrypted networks, and rotates the keys on demand."""

from typing import Any

from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.engine_json import Json
from cluster.errors import InvalidArgument
from cluster.objects import Network, Node
from cluster.values.timestamps import rfc3339
from manager.api.access import ACCESS, cluster_of
from manager.api.answer import answer
from manager.api.caller import writes
from manager.encryption.rotation import awaited, cut_off
from manager.store import Transaction, View


def encryption_details(view: View) -> dict[str, Any]:
    """Return the key epochs in force and each node's progress, for GET /networks/{id}."""
    epochs = cluster_of(view).key_epochs
    rotating = epochs.oldest < epochs.newest
    return {
        "Epoch": epochs.newest,
        "OldestEpoch": epochs.oldest,
        "Since": rfc3339(epochs.since),
        "Because": epochs.because,
        "WaitsFor": awaited(view, epochs) if rotating else [],
        "CutOff": cut_off(view, epochs),
        "Nodes": [
            {
                "ID": node.id,
                "Hostname": node.description.hostname,
                "Method": encryption.method,
                "Trouble": encryption.trouble,
                "Epochs": sorted(encryption.keys),
                "Behind": list(encryption.behind),
            }
            for node in sorted(view.all(Node), key=lambda node: node.id)
            if (encryption := node.description.encryption)
        ],
    }


@documented(returns=Json)
async def rotate_keys(request: web.Request) -> web.Response:
    """Rotate the keys of all encrypted networks.

    A new key epoch begins as soon as a rotation under way has ended.
    """
    access = request.app[ACCESS]

    def ask(tx: Transaction) -> None:
        if not any(network.encrypted for network in tx.all(Network)):
            raise InvalidArgument("there is no encrypted network, so there are no keys to rotate")
        cluster = cluster_of(tx)
        if not cluster.key_epochs.asked:
            tx.update(replace(cluster, key_epochs=replace(cluster.key_epochs, asked=True)))

    await writes(request).update_retrying(ask)
    return answer({"Epoch": cluster_of(access.store.view()).key_epochs.newest})
