"""docs/reference/openapi.json and the table of api.md describe the `/shoal/` routes that a node serves."""

import inspect
import json
import re
from collections.abc import Callable, Iterator
from http import HTTPStatus
from pkgutil import resolve_name
from types import NoneType, UnionType
from typing import Any, NamedTuple, get_args

import msgspec
from aiohttp import web

from cluster.api.documented import Documentation, documentation_of
from cluster.api.rules import Rule
from cluster.spec.base import UNKNOWN_FIELDS
from cluster.validation.user import WITH_STACKS
from cluster.values.version import VERSION
from manager.api.routes import ROUTES
from tests.compatibility.routes import node_app
from tests.reference.markdown import escaped, table
from worker.api.http import RULES, route_name

_PARAMETER = re.compile(r"\{(\w+)\}")
_ERROR = {
    "description": "The message says what is wrong and what to do.",
    "content": {
        "application/json": {
            "schema": {
                "type": "object",
                "properties": {"message": {"type": "string"}},
                "required": ["message"],
            }
        }
    },
}


class Operation(NamedTuple):
    """A route, with shoald's rule for it and the handler that describes it."""

    method: str
    path: str
    rule: Rule
    handler: Callable[..., Any]
    declared: Documentation

    @property
    def paragraphs(self) -> list[str]:
        """Return the handler's docstring: a summary, and perhaps a description."""
        return [" ".join(each.split()) for each in (inspect.getdoc(self.handler) or "").split("\n\n")]


def operations(node: web.Application | None = None) -> list[Operation]:
    """Return the routes by path. Raises ValueError for one whose handler does not describe it."""
    node = node_app() if node is None else node
    managers = {route_name(route.method, route.path): route.handler for route in ROUTES}
    found = []
    for method, path, handler in _handlers(node):
        name = route_name(method, path)
        if documentation_of(handler) is None and name in managers:
            handler = resolve_name(f"manager.api.{managers[name]}")
        declared = documentation_of(handler)
        if declared is None or not handler.__doc__:
            raise ValueError(f"{method} {path}: give {handler.__qualname__} a docstring and @documented(…)")
        found.append(Operation(method, path, node[RULES][name], handler, declared))
    return sorted(found, key=lambda each: (each.path, each.method))


def _handlers(app: web.Application) -> Iterator[tuple[str, str, Callable[..., Any]]]:
    for route in app.router.routes():
        if route.resource is not None and route.resource.canonical.startswith("/shoal/"):
            yield route.method, route.resource.canonical, route.handler


def rendered() -> str:
    """Return the table of routes."""
    rows = [
        (
            f"`{each.method} {each.path}`",
            each.rule.role.word + ", all stacks" * _needs_all_stacks(each.rule),
            escaped(" ".join(each.paragraphs)),
            ", ".join(f"`{query.name}`" for query in each.declared.query),
        )
        for each in operations()
    ]
    return f"## Routes\n\n{table(('route', 'lowest role', 'description', 'query parameters'), rows)}\n"


def _needs_all_stacks(rule: Rule) -> bool:
    return rule.everywhere and rule.role.word in WITH_STACKS


def openapi_json() -> str:
    """Return the OpenAPI document."""
    found = operations()
    declared = (kind for each in found for kind in (each.declared.body, each.declared.returns))
    bodies = (each for kind in declared for each in _alternatives(kind))
    types = list(dict.fromkeys(kind for kind in bodies if kind is not None and not isinstance(kind, str)))
    schemas, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    known = dict(zip(types, schemas, strict=True))
    paths: dict[str, dict[str, Any]] = {}
    for each in found:
        paths.setdefault(each.path, {})[each.method.lower()] = _operation(each, known)
    document = {
        "openapi": "3.1.0",
        "info": {
            "title": "Shoal API",
            "version": VERSION,
            "description": "The routes that Shoal adds to the Docker Engine API. `x-shoal-role` is the "
            "lowest role that may call a route; with `x-shoal-all-stacks`, users of single stacks may not.",
            "license": {"name": "Apache 2.0", "identifier": "Apache-2.0"},
        },
        "security": [{}, {"token": []}, {"certificate": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "certificate": {"type": "mutualTLS"},
            },
            "responses": {"Error": _ERROR},
            "schemas": {name: _tidied(schema) for name, schema in sorted(components.items())},
        },
    }
    return json.dumps(document, indent=1, ensure_ascii=False) + "\n"


def _alternatives(kind: Any) -> tuple[Any, ...]:
    """Split a union of structs, for which msgspec has no schema."""
    members = get_args(kind) if isinstance(kind, UnionType) else ()
    return (kind,) if not members or NoneType in members else members


def _tidied(schema: dict[str, Any]) -> dict[str, Any]:
    """Drop the field that is never sent. Put a docstring on one line: Pythons indent it differently."""
    schema.get("properties", {}).pop(UNKNOWN_FIELDS, None)
    return {key: " ".join(value.split()) if key == "description" else value for key, value in schema.items()}


def _operation(operation: Operation, schemas: dict[Any, Any]) -> dict[str, Any]:
    declared, (summary, *description) = operation.declared, operation.paragraphs

    def content(kind: Any) -> dict[str, Any]:
        if kind is None:
            return {}
        if isinstance(kind, str):
            return {"content": {kind: {}}}
        first, *others = (schemas[each] for each in _alternatives(kind))
        return {"content": {"application/json": {"schema": {"anyOf": [first, *others]} if others else first}}}

    parameters: list[dict[str, Any]] = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in _PARAMETER.findall(operation.path)
    ]
    parameters += [
        {
            "name": each.name,
            "in": "query",
            "description": each.help,
            "required": each.required,
            "schema": msgspec.json.schema(each.type),
        }
        for each in declared.query
    ]
    words = re.findall(r"[a-z]+", operation.path.removeprefix("/shoal/").replace("{", "by-"))
    found = {
        "operationId": operation.method.lower() + "".join(map(str.title, words)),
        "tags": words[:1],
        "summary": summary,
        "description": "\n\n".join(description),
        "x-shoal-role": operation.rule.role.word,
        "x-shoal-all-stacks": operation.rule.everywhere,
        "parameters": parameters,
        "requestBody": content(declared.body),
        "responses": {
            str(declared.status): {
                "description": HTTPStatus(declared.status).phrase,
                **content(declared.returns),
            },
            "default": {"$ref": "#/components/responses/Error"},
        },
    }
    return {key: value for key, value in found.items() if value}
