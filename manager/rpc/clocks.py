"""Compares a node's clock with a manager's, also when they differ so much that TLS refuses all else.

Both sides check who signed the other's certificate, but not its dates. So nothing but the time is exchanged,
and it only ever goes into messages.
"""

import aiohttp
import msgspec

from cluster.pki.identity import Identity
from cluster.pki.tls import MANAGER_NAME, undated_client_context
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.join import ClockReading
from cluster.seams import Clock
from cluster.wall_clock import MAX_SKEW

PATH = "/clock"
_TIMEOUT = aiohttp.ClientTimeout(total=1.5)
_MAX_ANSWER = 1024


async def skew_of(manager: str, identity: Identity, clock: Clock) -> int:
    """Tell a manager ("ip:port") this node's time, and return by how many ns its clock is ahead.

    Return 0 if the clocks agree, or if it does not answer, as one of an earlier release.
    """
    connector = aiohttp.TCPConnector(ssl=undated_client_context(identity))
    url, own = f"https://{manager}{PATH}", msgspec.json.encode(ClockReading(clock.now()))
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT, raise_for_status=True) as http,
            http.post(url, data=own, server_hostname=MANAGER_NAME, allow_redirects=False) as answer,
        ):
            reading = msgspec.json.decode(await answer.content.read(_MAX_ANSWER), type=ClockReading)
    except (aiohttp.ClientError, OSError, *UNREADABLE):
        return 0
    skew = reading.time - clock.now()
    return skew if abs(skew) > MAX_SKEW else 0
