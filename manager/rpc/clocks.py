"""Compares a node's clock with a manager's, also when they differ so much that TLS refuses all else.

Both sides check who signed the other's certificate, but not its dates. So nothing but the time is exchanged,
and it only ever goes into messages.
"""

from email.utils import parsedate_to_datetime

import aiohttp

from cluster.pki.identity import Identity
from cluster.pki.tls import MANAGER_NAME, undated_client_context
from cluster.seams import SECOND, Clock
from cluster.system.wall_clock import MAX_SKEW

PATH = "/clock"
_TIMEOUT = aiohttp.ClientTimeout(total=1.5)


async def skew_of(manager: str, identity: Identity, clock: Clock) -> int:
    """Tell a manager ("ip:port") this node's time, and return by how many ns its clock is ahead.

    Return 0 if the clocks agree, or if it does not answer. A refusal has a Date header, too.
    """
    connector = aiohttp.TCPConnector(ssl=undated_client_context(identity))
    url = f"https://{manager}{PATH}?time={clock.now()}"
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT) as http,
            http.post(url, server_hostname=MANAGER_NAME, allow_redirects=False) as answer,
        ):
            date = parsedate_to_datetime(answer.headers.get("Date", ""))
    except (aiohttp.ClientError, OSError, ValueError, OverflowError):
        return 0
    skew = int(date.timestamp()) * SECOND - clock.now()
    return skew if abs(skew) > MAX_SKEW else 0
