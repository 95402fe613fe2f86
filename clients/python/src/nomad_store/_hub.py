"""The WebSocket that a client's watches share.

Each watch has a channel on it, and reconnects by itself.
"""

import asyncio
import copy
import itertools
from collections import deque
from collections.abc import Mapping

from . import _wire
from ._errors import Invalid, Unavailable, stream_error
from ._model import to_json
from ._stream import Socket
from ._transport import Failure, Transport, describe

SILENCE_MAX_S = 30.0
"""A node sends a bookmark at least every ten seconds."""
PAUSE_BYTES = 256 << 10
"""The socket is not read while every channel has this much unread."""
UNREAD_BYTES_MAX = 16 << 20
"""A channel with more unread ends, and its watch gets a socket of its own."""
MESSAGE_BYTES_MAX = 4 << 20
"""A node closes the socket after a larger message."""


class Channel:
    """The events of one watch at one node."""

    def __init__(self, hub: "Hub", number: int) -> None:
        self.hub, self._number = hub, number
        self.unread_bytes = 0.0
        self._unread: deque[tuple[_wire.WatchEvent, float]] = deque()
        self._failure: Failure | None = None
        self._arrival = asyncio.Event()

    @property
    def has_overflowed(self) -> bool:
        return self._failure is OVERFLOW

    def send(self, kind: str, members: Mapping[str, object]) -> None:
        message = to_json({kind: {**members, "watch": self._number}})
        if len(message) > MESSAGE_BYTES_MAX:
            raise Invalid(f"the watch has more than {MESSAGE_BYTES_MAX} bytes; use a Fence")
        if self._failure is None:
            self.hub.send(self._number, kind, message)

    async def check_alive(self, timeout: float) -> None:
        """Fails if a socket that was open already stays silent. No handshake has tried its node."""
        before = self.hub.received
        if before == 0 or self._unread or self._failure is not None:
            return
        try:
            async with asyncio.timeout(timeout):
                await self._arrival.wait()
        except TimeoutError as error:
            if self.hub.received == before:
                self.hub.is_retired = True
                raise Failure(Unavailable(describe(self.hub.node, error))) from None

    async def receive(self) -> _wire.WatchEvent:
        """Returns the next event. Cancelling the wait loses none."""
        while not self._unread:
            if self._failure is not None:
                raise Failure(copy.copy(self._failure.error), self._failure.retry_after)
            self._arrival.clear()
            await self._arrival.wait()
        event, size_bytes = self._unread.popleft()
        self.unread_bytes -= size_bytes
        if self.unread_bytes < PAUSE_BYTES:
            self.hub.may_read.set()
        return event

    def deliver(self, event: _wire.WatchEvent, size_bytes: float) -> None:
        self._unread.append((event, size_bytes))
        self.unread_bytes += size_bytes
        self._arrival.set()
        if self.unread_bytes > UNREAD_BYTES_MAX:
            self.close(OVERFLOW)

    def close(self, failure: Failure | None = None) -> None:
        if self._failure is None:
            self._failure = failure or Failure(Unavailable("the stream was closed"))
            self._arrival.set()
            self.hub.leave(self._number)


OVERFLOW = Failure(Unavailable("the events are not consumed"))


class Hub:
    """It closes with its last channel."""

    def __init__(self, transport: Transport, node: str, token: str | None) -> None:
        self.node, self.token = node, token
        self.is_retired = False
        """Whether it takes no more channels."""
        self.received = 0
        """The number of messages received."""
        self.may_read = asyncio.Event()
        self._channels: dict[int, Channel] = {}
        self._numbers = itertools.count(1)
        self._unsent: dict[tuple[int, str], bytes] = {}
        self._has_unsent = asyncio.Event()
        self.task = asyncio.create_task(self._serve(Socket(transport), transport.attempt_timeout))

    def join(self) -> Channel:
        number = next(self._numbers)
        self._channels[number] = channel = Channel(self, number)
        self.may_read.set()
        return channel

    def leave(self, number: int) -> None:
        del self._channels[number]
        if self._channels:
            self.send(number, "cancel", to_json({"cancel": {"watch": number}}))
        else:
            self.is_retired = True
            self.task.cancel()

    def send(self, number: int, kind: str, message: bytes) -> None:
        """A newer message replaces one of its channel and kind that is not sent yet."""
        self._unsent[number, kind] = message
        self._has_unsent.set()

    async def _serve(self, socket: Socket, timeout: float) -> None:
        failure = None
        try:
            await socket.connect(self.node, self.token, timeout)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._write(socket, timeout))
                await self._read(socket)
        except* Failure as failures:
            [failure, *_] = (it for it in failures.exceptions if isinstance(it, Failure))
        finally:
            self.is_retired = True
            socket.abort()
            for channel in [*self._channels.values()]:
                channel.close(failure)

    async def _write(self, socket: Socket, timeout: float) -> None:
        while await self._has_unsent.wait():
            self._has_unsent.clear()
            while self._unsent:
                await socket.send(self._unsent.pop(next(iter(self._unsent))), timeout)

    async def _read(self, socket: Socket) -> None:
        while True:
            while all(it.unread_bytes >= PAUSE_BYTES for it in self._channels.values()):
                self.may_read.clear()
                await self.may_read.wait()
            message, size_bytes = await socket.receive(SILENCE_MAX_S)
            self.received += 1
            events = message.get("events", [])
            for event in events:
                number = event.get("watch") or 0
                if number == 0 and event["kind"] == "error":
                    raise Failure(stream_error(event.get("code", ""), event.get("message", "")))
                if channel := self._channels.get(number):
                    channel.deliver(event, size_bytes / len(events))


class Hubs:
    """The hubs that new watches join, and those that still have channels."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._shared: dict[tuple[str, str | None], Hub] = {}
        self._running: set[asyncio.Task[None]] = set()

    def join(self, node: str, token: str | None, *, is_alone: bool) -> Channel:
        loop = asyncio.get_running_loop()
        usable = (it for it in self._shared.values() if it.task.get_loop() is loop)
        self._shared = {(it.node, it.token): it for it in usable if not it.is_retired}
        if is_alone or (hub := self._shared.get((node, token))) is None:
            hub = Hub(self._transport, node, token)
            self._running.add(hub.task)
            hub.task.add_done_callback(self._running.discard)
            if not is_alone:
                self._shared[node, token] = hub
        return hub.join()

    async def close(self) -> None:
        running = [task for task in self._running if task.get_loop() is asyncio.get_running_loop()]
        for task in running:
            task.cancel()
        if running:
            await asyncio.wait(running)
