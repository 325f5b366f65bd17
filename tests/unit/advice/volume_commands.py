"""No node has a disk here, so this takes an import or a removal to the managers as a node's daemon does."""

import shlex

from cluster.errors import Conflict
from cluster.objects import Node
from cluster.volumes.catalog import LocalChange
from manager.local_volumes.by_hand import follow, permit
from shoal.commands.volumes.volume import volume
from tests.unit.advice.shop import (
    fill,
)
from tests.unit.deployments.command_line import Ended, Shell


async def by_hand(shoal: Shell, command: str) -> Ended:
    verb, *arguments = shlex.split(command.rpartition(" volume ")[2])
    given = volume.commands[verb].make_context(verb, arguments).params
    name, node = given.get("name") or given["names"][0], given["node"]
    change = LocalChange(name=name, node_id=node, remove=verb == "rm", force=given["force"])
    try:
        permit(shoal.live.view, change, 0)
    except Conflict as refusal:
        return Ended(1, "", str(refusal))
    await shoal.live.store.update_retrying(lambda tx: follow(tx, change))
    others = shoal.live.view.get(Node, node).description.local_volumes.keys() - {name}
    await fill(shoal, node, *others, *([] if change.remove else [name]))
    return Ended(0, "", "")
