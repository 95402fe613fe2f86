"""Keeps a client in the network that it first reached. clients/README.md has the rules."""

import ssl
from collections.abc import Sequence

import httpx

from . import _wire
from ._errors import LOGGER


class Network:
    def __init__(self, given: Sequence[str], tls: ssl.SSLContext) -> None:
        self.tls = tls
        self._given = given
        self._node_ids: set[str] = set()
        self._identifiers: set[str] = set()
        """The node ids, group names and network id of the last list. Each alone may change."""

    def accept(self, table: _wire.Groups) -> bool:
        """Records a list of nodes, unless it is empty or that of another network."""
        groups = [group for group in table["groups"] if group["nodes"]]
        node_ids = {member["node"] for group in groups for member in group["nodes"]}
        if not node_ids:
            return False
        identifiers = node_ids | {group["name"] for group in groups}
        if network_id := table.get("network"):
            identifiers.add(network_id)
        if self._identifiers and self._identifiers.isdisjoint(identifiers):
            LOGGER.warning("a given address now leads to another network; create a new client")
            return False
        self._node_ids, self._identifiers = node_ids, identifiers
        return True

    async def check(self, node: str) -> None:
        """Raises `ConnectionError` unless an address was given, or leads to a listed node.

        It precedes the first use of each connection. The caller sets the deadline.
        """
        if node in self._given:
            return
        try:
            # A pooled connection could lead to the former owner of the address.
            async with httpx.AsyncClient(verify=self.tls, timeout=None, trust_env=False) as pool:
                response = await pool.get(f"{node}/healthz")
            is_listed = response.json()["nodeId"] in self._node_ids
        except httpx.HTTPError as error:
            raise ConnectionError(str(error) or type(error).__name__) from None
        except (ValueError, LookupError, TypeError):
            is_listed = False
        if not is_listed:
            raise ConnectionError("the address leads to no known node of this client's network")
