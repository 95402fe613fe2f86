"""Opens a WebSocket."""

import asyncio
import logging

from websockets.asyncio.client import ClientConnection, connect

from ._credentials import authorization
from ._network import Network

MESSAGE_BYTES_MAX = 128 << 20
"""The largest object in base64, and some more."""

# At level DEBUG, websockets logs the handshake with its token.
_LOGGER = logging.getLogger("nomad_store.websocket")
_LOGGER.setLevel(logging.INFO)


class _ConnectWithoutRedirects(connect):
    def process_redirect(self, exc: Exception) -> Exception:
        return exc


async def open_websocket(
    node: str, path: str, token: str | None, network: Network, timeout: float
) -> ClientConnection:
    async with asyncio.timeout(timeout):
        await network.check(node)
        return await _ConnectWithoutRedirects(
            f"ws{node.removeprefix('http')}/nomad/v1{path}",
            additional_headers=authorization(token),
            ssl=network.tls if node.startswith("https:") else None,
            open_timeout=None,
            max_size=MESSAGE_BYTES_MAX,
            compression=None,
            ping_interval=None,
            proxy=None,
            logger=_LOGGER,
        )
