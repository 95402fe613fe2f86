"""The WebSocket that concurrent calls share. clients/README.md has the rules."""

import asyncio
import itertools
import json
import re
import time
from typing import NamedTuple

from websockets.asyncio.client import ClientConnection
from websockets.exceptions import WebSocketException

from . import _wire
from ._errors import OutcomeUnknown, Unavailable
from ._model import to_json
from ._network import Network
from ._operations import BatchOperation, Move, Put, encode_operation, has_requirements
from ._websocket import open_websocket

OTHER_CALLS_MIN = 4
OPERATION_BYTES_MAX = 16 << 10
IDLE_S = 1.0
PAUSE_S = 10.0
VERSION = re.compile("[0-9a-f]{16}-[0-9a-f]{16}")


class Pipelined(NamedTuple):
    """A call as an operation of a batch."""

    id: str
    mode: str
    text: bytes

    @classmethod
    def of(cls, operation: BatchOperation, mode: str) -> "Pipelined | None":
        """Returns None unless the operation means the same as the request."""
        version = None if isinstance(operation, Move) else operation.if_version
        if (
            mode not in ("safe", "fast")
            or getattr(operation, "ttl", None) is not None
            or (
                isinstance(operation, Put) and (operation.must_exist or has_requirements(operation))
            )
            or (version is not None and not VERSION.fullmatch(version))
        ):
            return None
        text = to_json(encode_operation(operation, in_batch=True))
        return cls(operation.id, mode, text) if len(text) <= OPERATION_BYTES_MAX else None


class Pipeline:
    """One connection. The transport's limit on calls also limits its queue and its messages."""

    def __init__(self, node: str, token: str | None) -> None:
        self.node, self.token = node, token
        self.replace_at: float | None = None
        """Set once it takes no more operations: when the next one may be opened."""
        self.is_open = False
        self.ids: set[str] = set()
        self._tags = itertools.count()
        self._waiting: dict[int, asyncio.Future[_wire.ShownResult | None]] = {}
        self._unsent: dict[int, bytes] = {}
        self._has_unsent = asyncio.Event()

    async def execute(
        self, operation: Pipelined, key: str | None, timeout: float
    ) -> _wire.ShownResult | None:
        """Returns None if the node has not read the operation, and never will."""
        tag = next(self._tags)
        head = json.dumps({"tag": tag, "mode": operation.mode, "requestId": key or ""}).encode()
        self._unsent[tag] = b'%s,"operation":%s}' % (head[:-1], operation.text)
        self._waiting[tag] = asyncio.get_running_loop().create_future()
        self.ids.add(operation.id)
        self._has_unsent.set()
        try:
            async with asyncio.timeout(timeout):
                return await self._waiting[tag]
        except TimeoutError:
            self._retire(PAUSE_S)
            kind = Unavailable if tag in self._unsent else OutcomeUnknown
            raise kind(f"{self.node} has not responded in time") from None
        finally:
            del self._waiting[tag]
            self._unsent.pop(tag, None)
            self.ids.remove(operation.id)

    async def run(self, network: Network, timeout: float) -> None:
        connection: ClientConnection | None = None
        reason: str | None = "the client was closed"
        try:
            connection = await open_websocket(self.node, "/pipeline", self.token, network, timeout)
            self.is_open = True
            sender = asyncio.create_task(self._send(connection))
            try:
                await self._receive(connection)
                reason = None
            finally:
                sender.cancel()
        except (WebSocketException, OSError, EOFError, ValueError, LookupError, TypeError) as error:
            reason = str(error) or type(error).__name__
        finally:
            self.end(reason)
            if connection is not None:
                connection.transport.abort()

    def end(self, failure: str | None) -> None:
        """Ends the waiting calls. Without a failure, the node has read none of them."""
        self._retire(PAUSE_S)
        for tag, future in self._waiting.items():
            if future.done():
                continue
            if failure is None or tag in self._unsent:
                future.set_result(None)
            else:
                message = f"the connection to {self.node} has failed: {failure}"
                future.set_exception(OutcomeUnknown(message))
        self._unsent.clear()

    def is_replaceable(self) -> bool:
        return self.replace_at is not None and self.replace_at <= time.monotonic()

    def _retire(self, pause_s: float) -> None:
        if self.replace_at is None:
            self.replace_at = time.monotonic() + pause_s

    async def _send(self, connection: ClientConnection) -> None:
        while await self._has_unsent.wait():
            self._has_unsent.clear()
            message, self._unsent = b'{"operations":[%s]}' % b",".join(self._unsent.values()), {}
            try:
                await connection.send(message, text=True)
            except WebSocketException:
                # The receiver ends the calls, after the results that have already arrived.
                return

    async def _receive(self, connection: ClientConnection) -> None:
        """Returns when the pipeline is idle, or the node has ended it."""
        while True:
            try:
                async with asyncio.timeout(IDLE_S):
                    message = json.loads(await connection.recv())
            except TimeoutError:
                if self._waiting:
                    continue
                return self._retire(0)
            if "end" in message:
                return None
            for it in message["results"]:
                future = self._waiting.get(it["tag"])
                if future is not None and not future.done():
                    future.set_result(it["result"])


class Pipelines:
    """The pipeline in use at each node, and those that are finishing their operations."""

    def __init__(self, network: Network, open_timeout: float) -> None:
        self._network, self._open_timeout = network, open_timeout
        self._current: dict[str, Pipeline] = {}
        self._running: dict[asyncio.Task[None], Pipeline] = {}

    def choose(self, node: str, token: str | None, id: str) -> Pipeline | None:
        """Returns the pipeline for an operation on `id`, if one takes it."""
        current = self._current.get(node)
        if current is None or current.token != token or current.is_replaceable():
            self._current = {at: it for at, it in self._current.items() if not it.is_replaceable()}
            current = self._current[node] = Pipeline(node, token)
            task = asyncio.create_task(current.run(self._network, self._open_timeout))
            self._running[task] = current
            task.add_done_callback(self._running.pop)
        return current if current.replace_at is None and id not in current.ids else None

    async def close(self) -> None:
        for task, pipeline in self._running.items():
            pipeline.end("the client was closed")
            task.cancel()
        if self._running:
            await asyncio.wait(self._running)
