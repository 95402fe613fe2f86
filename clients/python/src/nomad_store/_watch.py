"""A watch that resumes at another node."""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Self

from . import _wire
from ._areas import Area, Around, watch_area
from ._errors import LOGGER, Invalid, NomadError, Unavailable, stream_error
from ._hub import Channel, Hubs
from ._model import Event, decode_event, present, to_json
from ._stream import Dialer, Registry, Stream, when_collected
from ._transport import Failure, Transport, describe

Selector = Area | Around | str | Iterable[str]


def start_request(
    selector: Selector | None, filters: Mapping[str, object], options: Mapping[str, object]
) -> dict[str, object]:
    start = {"filter": present(filters), **present(options)}
    if isinstance(selector, str):
        start["ids"] = [selector]
    elif isinstance(selector, Iterable):
        start["ids"] = list(selector)
    elif selector is not None:
        start["area"] = watch_area(selector)
    return start


def encode_rings(rings: Iterable[tuple[float, float]]) -> list[dict[str, float]]:
    try:
        return [{"radius": radius, "hz": hz} for radius, hz in rings]
    except (TypeError, ValueError):
        raise Invalid(f"rings is {rings!r:.80}; give pairs of radius and rate") from None


class AsyncWatch(Stream):
    """An iterator over events. Cancelling the wait for one, as a timeout does, loses none."""

    def __init__(
        self,
        transport: Transport,
        registry: Registry,
        hubs: Hubs,
        start: Mapping[str, object],
        *,
        has_values: bool,
        resume: str | None,
    ) -> None:
        super().__init__(transport, registry)
        self._hubs = hubs
        self._request = start
        self._has_values = has_values
        self._dialer = Dialer(transport)
        self._channel: Channel | None = None
        self._forget_channel: Callable[[], object] = lambda: None
        self._events: deque[Event] = deque()
        self._bookmark = resume or None
        self._is_connected = False
        self._has_state = bool(resume)
        """Whether the consumer may have objects, so that a start without a bookmark is a gap."""
        self._is_alone = False
        """Whether it has been too slow to share a socket."""

    @property
    def bookmark(self) -> str | None:
        """The token from which another watch can `resume` after the events so far."""
        return self._bookmark

    def set_area(self, area: Area | Around) -> None:
        """Replaces the area. Only the differences are reported. A refusal ends the watch."""
        self._check_usable()
        update = {"area": watch_area(area)}
        to_json(update)
        if self._channel is not None:
            self._channel.send("update", update)
        self._request = {**self._request, **update}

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
        while not self._is_connected:
            await self._receive(deadline)
            self._check_usable()

    async def _stop(self) -> None:
        self._disconnect()

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._forget_channel()
        self._channel, self._is_connected = None, False

    async def _receive(self, deadline: float) -> None:
        """Handles one event, connecting first if need be."""
        try:
            channel = self._channel or await self._connect(deadline)
            if channel is None:
                return
            if deadline == math.inf:
                return self._accept(await channel.receive())
            try:
                async with asyncio.timeout(deadline - time.monotonic()):
                    self._accept(await channel.receive())
            except TimeoutError as error:
                raise Failure(Unavailable(describe(channel.hub.node, error))) from None
        except Failure as failure:
            if not self._is_closed:
                self._recover(failure, deadline)

    async def _connect(self, deadline: float) -> Channel | None:
        node, token = await self._dialer.next_attempt(min(deadline, self._transport.deadline()))
        if self._is_closed or self._channel is not None:
            return self._channel
        start = {**self._request, **present({"token": self._bookmark})}
        if self._has_state and self._bookmark is None:
            start["snapshot"] = True
        self._channel = channel = self._hubs.join(node, token, is_alone=self._is_alone)
        self._forget_channel = when_collected(self, self._running_loop(), channel.close)
        try:
            channel.send("start", start)
        except Invalid as error:
            raise Failure(error) from None
        await channel.check_alive(min(self._transport.attempt_timeout, deadline - time.monotonic()))
        return channel

    def _accept(self, event: _wire.WatchEvent) -> None:
        kind = event["kind"]
        if kind == "error":
            raise Failure(stream_error(event.get("code", ""), event.get("message", "")))
        if not self._is_connected and self._has_state and self._bookmark is None:
            self._events.append(Event("gap"))
        self._is_connected = self._has_state = True
        if kind == "bookmark":
            self._bookmark = event.get("token")
            if warning := event.get("message"):
                LOGGER.warning("%s", warning)
            return
        if kind == "gap":
            self._bookmark = None
        if kind == "snapshotEnd":
            self._dialer.succeed()
        self._events.append(decode_event(event, self._has_values))

    def _recover(self, failure: Failure, deadline: float) -> None:
        channel, was_connected = self._channel, self._is_connected
        self._disconnect()
        if isinstance(failure.error, Invalid) and self._bookmark and not was_connected:
            # The bookmark may be the cause, as it is after a change of the grants.
            self._bookmark = None
            return
        try:
            if channel is not None and channel.has_overflowed:
                self._is_alone = True
            else:
                # After any other refusal the socket is sound, and a subject may have only a few.
                if channel is not None and "limits.connectionWatches" in str(failure.error):
                    channel.hub.is_retired = True
                self._dialer.recover(failure, deadline)
        except NomadError as error:
            self._error = error
            return
        if was_connected:
            self._events.append(Event("disconnected"))
