"""A watch that resumes at another node."""

import math
import time
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Self

from ._areas import Area, Around, watch_area
from ._errors import Invalid, NomadError, stream_error
from ._model import Event, decode_event, present, to_json
from ._stream import Message, Socket, Stream
from ._transport import Failure, Transport

SILENCE_MAX_S = 30.0
"""A node sends a bookmark at least every ten seconds."""

Selector = Area | Around | str | Iterable[str]


def start_request(
    selector: Selector | None, prefix: str, values: bool, options: Mapping[str, object]
) -> dict[str, object]:
    start = {"filter": {"prefix": prefix, "value": values}, **present(options)}
    if isinstance(selector, str):
        start["ids"] = [selector]
    elif isinstance(selector, Iterable):
        start["ids"] = list(selector)
    elif selector is not None:
        start["area"] = watch_area(selector)
    return start


class AsyncWatch(Stream):
    """An iterator over events. Cancelling the wait for one, as a timeout does, loses none."""

    def __init__(
        self,
        transport: Transport,
        registry: dict[int, Stream],
        start: Mapping[str, object],
        has_values: bool,
    ) -> None:
        super().__init__(transport, registry)
        self._request = start
        self._has_values = has_values
        self._socket = Socket(transport)
        self._events: deque[Event] = deque()
        self._bookmark: str | None = None
        self._is_connected = False
        self._has_connected = False
        self._silence_s = 0.0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        await self
        while not self._is_closed:
            if self._events:
                return self._events.popleft()
            self._check_usable()
            await self._receive(math.inf)
        raise StopAsyncIteration

    async def _start(self, deadline: float) -> None:
        while not self._has_connected:
            await self._receive(deadline)
            if not self._has_connected:
                self._check_usable()

    async def _stop(self) -> None:
        self._socket.abort()

    async def _receive(self, deadline: float) -> None:
        """Reads one message, connecting first if need be."""
        try:
            request = None
            if not self._is_connected:
                start = {**self._request, **present({"token": self._bookmark})}
                request = to_json({"start": start})
                await self._socket.open(min(deadline, self._transport.deadline()))
                self._silence_s = 0.0
            if not self._is_closed:
                self._accept(await self._next_message(request, deadline))
        except Failure as failure:
            if not self._is_closed:
                self._recover(failure, math.inf if self._has_connected else deadline)
        finally:
            if self._is_closed:
                self._socket.abort()

    async def _next_message(self, request: bytes | None, deadline: float) -> Message:
        """Waits that the caller has cancelled count towards the limit of silence too."""
        started = time.monotonic()
        try:
            timeout = min(SILENCE_MAX_S - self._silence_s, deadline - started)
            message = await self._socket.exchange(request, timeout)
        finally:
            self._silence_s += time.monotonic() - started
        self._silence_s = 0.0
        return message

    def _accept(self, message: Message) -> None:
        for event in message.get("events", ()):
            kind = event["kind"]
            if kind == "error":
                raise Failure(stream_error(event.get("code", ""), event.get("message", "")))
            if not self._is_connected:
                if self._has_connected and self._bookmark is None:
                    self._events.append(Event("gap"))
                self._is_connected = self._has_connected = True
            if kind == "bookmark":
                self._bookmark = event.get("token")
                continue
            if kind == "gap":
                self._bookmark = None
            if kind == "snapshotEnd":
                self._socket.succeed()
            self._events.append(decode_event(event, self._has_values))

    def _recover(self, failure: Failure, deadline: float) -> None:
        was_connected, self._is_connected = self._is_connected, False
        if isinstance(failure.error, Invalid) and self._bookmark and not was_connected:
            # The bookmark may be the cause, as it is after a change of the grants.
            self._bookmark = None
            return
        try:
            self._socket.recover(failure, deadline)
        except NomadError as error:
            self._error = error
            return
        if was_connected:
            self._events.append(Event("disconnected"))
