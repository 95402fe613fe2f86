"""What watches and position streams share: a WebSocket that fails over, and its lifetime."""

import asyncio
import json
import time
from abc import ABC, abstractmethod
from collections.abc import Generator
from typing import Any, NotRequired, Self, TypedDict

from websockets.asyncio.client import ClientConnection
from websockets.exceptions import ConnectionClosed, InvalidStatus, WebSocketException
from websockets.frames import CloseCode
from websockets.protocol import State

from . import _wire
from ._errors import Invalid, NomadError, Unauthenticated, Unavailable, recast
from ._nodes import backoff
from ._transport import Failure, Transport, describe
from ._websocket import open_websocket


class Refusal(TypedDict):
    id: NotRequired[str]
    code: str
    message: NotRequired[str]


class Ack(TypedDict):
    seq: NotRequired[int]
    refused: NotRequired[list[Refusal]]


class Message(TypedDict):
    """The envelope on a WebSocket, which the OpenAPI document does not describe."""

    events: NotRequired[list[_wire.WatchEvent]]
    acks: NotRequired[list[Ack]]


class Socket:
    """One WebSocket at a time. After a `Failure`, call `recover` and then `open`."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._connection: ClientConnection | None = None
        self._node = transport.nodes.current
        self._token: str | None = None
        self._failures = 0
        self._has_new_token = False
        self._delay = 0.0

    @property
    def is_open(self) -> bool:
        return self._connection is not None and self._connection.state is State.OPEN

    async def open(self, deadline: float) -> None:
        self.abort()
        transport = self._transport
        await asyncio.sleep(self._delay)
        await transport.discover(deadline)
        self._node = node = transport.nodes.current
        self._token = await transport.token(deadline)
        timeout = min(transport.attempt_timeout, deadline - time.monotonic())
        try:
            self._connection = await open_websocket(
                node, "/watch", self._token, transport.tls, timeout
            )
        except InvalidStatus as refused:
            response = refused.response
            retry_after, body = response.headers.get("retry-after", ""), bytes(response.body)
            raise Failure.of_response(node, response.status_code, retry_after, body) from None
        except (WebSocketException, OSError, EOFError) as error:
            raise Failure(Unavailable(describe(node, error))) from None

    async def exchange(self, request: bytes | None, timeout: float) -> Message:
        """Sends a request, if there is one, and returns the next message."""
        if self._connection is None:
            raise Failure(Unavailable("the stream is not connected"))
        try:
            async with asyncio.timeout(timeout):
                if request is not None:
                    await self._connection.send(request, text=True)
                message: Message = json.loads(await self._connection.recv())
                return message
        except (ConnectionClosed, TimeoutError, ValueError) as error:
            is_too_large = isinstance(error, ConnectionClosed) and (
                error.rcvd is not None and error.rcvd.code == CloseCode.MESSAGE_TOO_BIG
            )
            kind = Invalid if is_too_large else Unavailable
            raise Failure(kind(describe(self._node, error))) from None

    def succeed(self) -> None:
        """Ends the backoff, once the node has done what was asked."""
        self._failures, self._has_new_token, self._delay = 0, False, 0.0

    def recover(self, failure: Failure, deadline: float) -> None:
        """Prepares the next attempt, or raises the error if there is to be none."""
        self.abort()
        error = failure.error
        if not self._transport.react(self._node, error, self._token, self._has_new_token):
            raise error from None
        self._has_new_token |= isinstance(error, Unauthenticated)
        self._failures += 1
        self._delay = max(failure.retry_after, backoff(self._failures))
        if time.monotonic() + self._delay >= deadline:
            summary = "the stream has not started before its deadline. The last attempt"
            raise recast(error, Unavailable, summary) from None

    def abort(self) -> None:
        if self._connection is not None:
            self._connection.transport.abort()
            self._connection = None


class Stream(ABC):
    """Starts when it is awaited or entered, and ends with `close` or with its client."""

    def __init__(self, transport: Transport, registry: dict[int, "Stream"]) -> None:
        self._transport = transport
        self._registry = registry
        self._error: NomadError | None = None
        self._is_started = False
        self._is_closed = False

    @abstractmethod
    async def _start(self, deadline: float) -> None: ...

    @abstractmethod
    async def _stop(self) -> None: ...

    async def __aenter__(self) -> Self:
        if not self._is_started:
            self._check_usable()
            self._is_started = True
            self._registry[id(self)] = self
            try:
                await self._start(self._transport.deadline())
            except BaseException:
                await self.close()
                raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def close(self) -> None:
        self._is_closed = True
        self._registry.pop(id(self), None)
        await self._stop()

    def _check_usable(self) -> None:
        if self._error is not None:
            raise self._error.with_traceback(None)
        if self._is_closed:
            raise Invalid("the stream is closed; open a new one")

    def _check_running(self) -> None:
        self._check_usable()
        if not self._is_started:
            raise Invalid("the stream has not started; await it, or use `async with`")


async def cancel(task: asyncio.Task[None] | None) -> None:
    if task is not None:
        task.cancel()
        await asyncio.wait([task])
