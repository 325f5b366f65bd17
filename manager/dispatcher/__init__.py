"""The dispatcher sends assignments to agents, collects their statuses and tracks liveness, on the leader."""

from typing import TYPE_CHECKING

from cluster import lazy
from manager.dispatcher.channel import Channel, ChannelClosed, PeerIdentity

if TYPE_CHECKING:
    from manager.dispatcher.dispatcher import Dispatcher
else:  # shoald needs only the channel
    __getattr__ = lazy.exports(__name__, {"Dispatcher": "dispatcher"})

__all__ = ["Channel", "ChannelClosed", "Dispatcher", "PeerIdentity"]
