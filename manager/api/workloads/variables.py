"""A stack's viewers get the names of its variables; its deployers get and change the values."""

from typing import Annotated

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.errors import InvalidArgument
from cluster.objects import Stack
from cluster.rbac import UserRole
from manager import variables
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import read
from manager.api.workloads.deployments import stack_in
from manager.stacks.records import read_stack


class VariableNames(msgspec.Struct, frozen=True, rename="pascal"):
    """The names are sorted."""

    names: list[str]


class VariableValues(msgspec.Struct, frozen=True, rename="pascal"):
    """The values are by name. The marks are those of the project that they belong to."""

    values: dict[str, str]
    marks: tuple[str, ...]


class VariablesUpdate(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Variables that it does not name stay."""

    set: dict[str, str] = {}
    remove: list[str] = []
    marks: Annotated[list[Annotated[str, msgspec.Meta(max_length=64)]], msgspec.Meta(max_length=40)] = []


async def _stored(request: web.Request, role: UserRole) -> Stack:
    stack = stack_in(request, role)
    return read_stack((await read(request)).view, stack)


@documented(returns=VariableNames)
async def list_names(request: web.Request) -> web.Response:
    """List the names of the variables that the cluster keeps for a stack."""
    return answer(VariableNames(list((await _stored(request, UserRole.VIEWER)).variables)))


@documented(returns=VariableValues)
async def list_values(request: web.Request) -> web.Response:
    """Get the variables that the cluster keeps for a stack, to fill its Compose files."""
    stored = await _stored(request, UserRole.DEPLOYER)
    return answer(VariableValues(stored.variables, stored.project.marks if stored.variables else ()))


@documented(body=VariablesUpdate, status=204)
async def update(request: web.Request) -> web.Response:
    """Set and remove variables of a stack, all or none. Services get them with its next deployment."""
    stack, wanted = stack_in(request, UserRole.DEPLOYER), await body(request, VariablesUpdate)
    if len(wanted.set) + len(wanted.remove) > 2 * variables.MAX_VARIABLES:
        raise InvalidArgument(f"a stack keeps at most {variables.MAX_VARIABLES} variables")
    await writes(request).update_retrying(
        lambda tx: variables.update(tx, stack, wanted.set, wanted.remove, wanted.marks)
    )
    return web.Response(status=204)
