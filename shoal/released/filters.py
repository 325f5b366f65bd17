"""Adapters for a node's lists, whose filters the first release took as a plain dict."""

from collections.abc import Callable, Mapping
from typing import Any

from cluster.api.filters import Filters
from shoal.daemon.api import network_filters
from worker.api import events
from worker.api.container import container_filters

Wanted = dict[str, list[str]]


def matcher(engine: Any, wanted: Wanted, find: Any, restarting: Any) -> Callable[[Any], bool]:
    return container_filters.matcher(engine, Filters(wanted), find, restarting)


def event_filter(wanted: Wanted) -> Callable[[Any], bool]:
    return events.event_filter(Filters(wanted))


def check_filters(wanted: Wanted) -> None:
    network_filters.check_filters(Filters(wanted))


def listed(network: Any, wanted: Wanted, *, in_use: bool) -> bool:
    return network_filters.listed(network, Filters(wanted), in_use=in_use)


def kept(network: Mapping[str, Any], wanted: Wanted, *, in_use: bool, builtin: bool = False) -> bool:
    return network_filters.kept(network, Filters(wanted), in_use=in_use, builtin=builtin)
