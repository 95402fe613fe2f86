"""What watches and position streams share: a WebSocket that fails over, and its lifetime."""

import asyncio
import json
import math
import os
import time
import weakref
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Generator
from contextlib import asynccontextmanager, suppress
from typing import Any, NotRequired, Self, TypeAlias, TypedDict

from websockets.asyncio.client import ClientConnection
from websockets.exceptions import ConnectionClosed, InvalidStatus, WebSocketException
from websockets.frames import CloseCode
from websockets.protocol import State

from . import _wire
from ._errors import LOGGER, Invalid, NomadError, Unauthenticated, Unavailable, recast
from ._nodes import backoff
from ._transport import Failure, Transport, describe
from ._websocket import open_websocket

WARNINGS_MAX = 3
"""A failing token callback is logged during this many attempts."""


class Refusal(TypedDict):
    index: NotRequired[int]
    id: NotRequired[str]
    position: NotRequired[_wire.Point]
    code: str
    message: NotRequired[str]


class Ack(TypedDict):
    seq: NotRequired[int]
    refused: NotRequired[list[Refusal]]


class HoldStatus(TypedDict):
    code: NotRequired[str]
    message: NotRequired[str]
    released: NotRequired[bool]


class Message(TypedDict):
    """The envelope on a WebSocket, which the OpenAPI document does not describe."""

    events: NotRequired[list[_wire.WatchEvent]]
    acks: NotRequired[list[Ack]]
    holds: NotRequired[list[HoldStatus]]


class Socket:
    """One WebSocket at a time. Its methods raise `Failure`."""

    def __init__(self, transport: Transport) -> None:
        self._network = transport.network
        self._connection: ClientConnection | None = None
        self._node = ""

    @property
    def is_open(self) -> bool:
        return self._connection is not None and self._connection.state is State.OPEN

    async def connect(self, node: str, token: str | None, timeout: float) -> None:
        self.abort()
        self._node = node
        try:
            self._connection = await open_websocket(node, "/watch", token, self._network, timeout)
        except InvalidStatus as refused:
            response = refused.response
            retry_after, body = response.headers.get("retry-after", ""), bytes(response.body)
            raise Failure.of_response(node, response.status_code, retry_after, body) from None
        except (WebSocketException, OSError, EOFError) as error:
            raise Failure(Unavailable(describe(node, error))) from None

    async def send(self, request: bytes, timeout: float) -> None:
        async with self._using(timeout) as connection:
            await connection.send(request, text=True)

    async def receive(self, timeout: float) -> tuple[Message, int]:
        """Returns the next message, and its size."""
        async with self._using(timeout) as connection:
            text = await connection.recv()
            return json.loads(text), len(text)

    @asynccontextmanager
    async def _using(self, timeout: float) -> AsyncIterator[ClientConnection]:
        if self._connection is None:
            raise Failure(Unavailable("the stream is not connected"))
        try:
            async with asyncio.timeout(timeout):
                yield self._connection
        except (ConnectionClosed, TimeoutError, ValueError) as error:
            is_too_large = isinstance(error, ConnectionClosed) and (
                error.rcvd is not None and error.rcvd.code == CloseCode.MESSAGE_TOO_BIG
            )
            kind = Invalid if is_too_large else Unavailable
            raise Failure(kind(describe(self._node, error))) from None

    def abort(self) -> None:
        if self._connection is not None:
            self._connection.transport.abort()
            self._connection = None


class Dialer:
    """Chooses the node and token of each attempt of a stream. After a `Failure`, call `recover`."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._node = transport.nodes.current
        self._token: str | None = None
        self._failures = 0
        self._has_new_token = False
        self._has_no_token = False
        self._due = 0.0

    async def next_attempt(self, deadline: float) -> tuple[str, str | None]:
        await asyncio.sleep(self._due - time.monotonic())
        await self._transport.discover(deadline)
        self._node, self._has_no_token = self._transport.nodes.current, True
        self._token = await self._transport.token(deadline)
        self._has_no_token = False
        return self._node, self._token

    def succeed(self) -> None:
        """Ends the backoff, once the node has done what was asked."""
        self._failures, self._has_new_token, self._due = 0, False, 0.0

    def recover(self, failure: Failure, deadline: float) -> None:
        """Prepares the next attempt, or raises the error if there is to be none.

        A stream that has started has no deadline, and outlasts failures of the token callback.
        """
        error = failure.error
        if self._has_no_token and deadline == math.inf:
            self._transport.check_open()
            if self._failures < WARNINGS_MAX:
                LOGGER.warning("a stream waits for a token: %s", error)
        elif self._transport.react(self._node, error, self._token, self._has_new_token):
            self._has_new_token |= isinstance(error, Unauthenticated)
        else:
            raise error from None
        self._failures += 1
        self._due = time.monotonic() + max(failure.retry_after, backoff(self._failures))
        if self._due >= deadline:
            summary = "the stream has not started before its deadline. The last attempt"
            raise recast(error, Unavailable, summary) from None


Registry: TypeAlias = "weakref.WeakValueDictionary[int, Stream]"


def when_collected(
    owner: object, loop: asyncio.AbstractEventLoop, release: Callable[[], object]
) -> Callable[[], object]:
    """Runs `release` on the loop once nothing refers to `owner`. Returns what cancels that."""
    pid = os.getpid()

    def schedule() -> None:
        # A forked process shares the loop's sockets.
        if os.getpid() == pid:
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(release)

    finalizer = weakref.finalize(owner, schedule)
    finalizer.atexit = False
    return finalizer.detach


class Stream(ABC):
    """Starts when it is awaited or entered. Ends with `close`, its client or its last reference."""

    def __init__(self, transport: Transport, registry: Registry) -> None:
        self._transport = transport
        self._registry = registry
        self._error: NomadError | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        """Set once it has started."""
        self._is_closed = False

    @abstractmethod
    async def _start(self, deadline: float) -> None: ...

    @abstractmethod
    async def _stop(self) -> None: ...

    async def __aenter__(self) -> Self:
        loop = self._transport.enter_loop()
        if self._loop is None:
            self._check_usable()
            self._loop = loop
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
        if self._loop is not None and not self._loop.is_closed():
            await self._stop()

    def _check_usable(self) -> None:
        if self._error is not None:
            raise self._error.with_traceback(None)
        if self._is_closed or (self._loop is not None and self._loop.is_closed()):
            raise Invalid("the stream is closed; open a new one")

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        self._check_usable()
        if self._loop is None:
            raise Invalid("the stream has not started; await it, or use `async with`")
        return self._loop


async def cancel(task: asyncio.Task[None] | None) -> None:
    if task is not None:
        task.cancel()
        await asyncio.wait([task])
