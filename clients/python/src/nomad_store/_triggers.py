"""Triggers, and the iterator over their events."""

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Self
from urllib.parse import quote

from . import _wire
from ._errors import Invalid, NomadError, Unavailable
from ._model import Position, decode_detail, decode_point, to_json, to_ms, to_utf8
from ._nodes import backoff
from ._requests import JSON, with_query
from ._transport import Request, Resend, Response, Transport

WAIT_MS = 10_000
"""A node ends the wait earlier if the attempt has less time."""
RELEASE_FRACTION = 0.9
"""The part of a lease within which its events are released."""


@dataclass(frozen=True, slots=True)
class Trigger:
    name: str
    ready: bool
    """Whether every node has the trigger and its fences."""
    fence_count: int
    invalid_fences: Mapping[str, str]
    """The first objects that are no valid fences, each with the reason."""
    secret: str | None
    """The key of the webhook's signatures."""


@dataclass(frozen=True, slots=True)
class TriggerEvent:
    id: str
    """The same in every delivery of this event."""
    kind: str
    """`enter`, `exit`, `dwell`, `silent`, `resumed`, `report`, `gap` or `dropped`."""
    subject: str
    fence: str | None
    position: Position | None
    detail: bytes | None
    time: float
    """Unix seconds."""
    cause: str
    sequence: int
    count: int | None
    """For `dropped`, the number of events."""
    fields: dict[str, Any] = field(default_factory=dict, hash=False)
    """The trigger's `fields` that the subject's value had, by name."""
    fields_truncated: bool = False
    """Whether some were left out, because the fields may have 512 bytes."""
    dropped_times: tuple[float, float] | None = None
    """For `dropped`, the first and the last time of the reports among those."""


def trigger_path(name: str) -> str:
    if name in ("", ".", ".."):
        raise Invalid(f"{name!r} is not the name of a trigger")
    return f"/triggers/{quote(to_utf8(name), safe='')}"


def decode_trigger(item: _wire.Trigger) -> Trigger:
    invalid = {fence["id"]: fence["reason"] for fence in item["invalidFences"]}
    return Trigger(item["name"], item["ready"], item["fenceCount"], invalid, item.get("secret"))


def _decode_event(item: _wire.TriggerEvent) -> TriggerEvent:
    first, last = item.get("from"), item.get("to")
    return TriggerEvent(
        id=item["id"],
        kind=item["kind"],
        subject=item["subject"],
        fence=item.get("fence"),
        position=decode_point(item.get("position")),
        detail=decode_detail(item.get("positionDetail")),
        time=item["time"] / 1000,
        cause=item["cause"],
        sequence=item["sequence"],
        count=item.get("count"),
        fields=item.get("fields") or {},
        fields_truncated=item.get("fieldsTruncated") or False,
        dropped_times=None if first is None or last is None else (first / 1000, last / 1000),
    )


class Consumer:
    """Takes a trigger's events page by page, and acknowledges or releases each."""

    def __init__(
        self, transport: Transport, name: str, page_size: int, lease: float, timeout: float | None
    ) -> None:
        self._transport, self._name, self._timeout = transport, name, timeout
        self._page_size, self._lease = page_size, lease
        self._page: deque[_wire.TriggerEvent] = deque()
        """The events that are not handled yet. The program may have the first."""
        self._has_current = False
        self._handled: list[str] = []
        self._taken_at = 0.0
        self._lock = asyncio.Lock()
        self.is_left = False

    async def run(self, running: set["Consumer"]) -> AsyncGenerator[TriggerEvent, None]:
        limits = {"limit": self._page_size, "leaseMs": to_ms(self._lease) or 1}
        path = with_query(f"{trigger_path(self._name)}/events", {**limits, "waitMs": WAIT_MS})
        has_started, failures = False, 0
        running.add(self)
        try:
            while not self.is_left:
                try:
                    await self._end_page()
                    response = await self._send(Request("GET", path, Resend.READ, {}))
                except Unavailable:
                    if not has_started:
                        raise
                    failures += 1
                    await asyncio.sleep(backoff(failures))
                    continue
                has_started, failures = True, 0
                page: _wire.TriggerEvents = response.json()
                self._page, self._taken_at = deque(page["events"]), time.monotonic()
                while self._page and not self.is_left:
                    self._has_current = True
                    yield _decode_event(self._page[0])
                    self.complete_current()
                    # The next event may take as long as those before it.
                    if time.monotonic() - self._taken_at >= self._lease / 2:
                        break
        finally:
            await self.close()
            running.discard(self)

    def complete_current(self) -> None:
        if self._has_current:
            self._has_current = False
            self._handled.append(self._page.popleft()["id"])

    async def acknowledge(self) -> None:
        async with self._lock:
            if ids := [*self._handled]:
                await self._post("acks", ids)
                del self._handled[: len(ids)]

    async def close(self) -> None:
        # After a failure, the events are delivered again.
        with suppress(NomadError):
            await self._end_page()

    async def _end_page(self) -> None:
        await self.acknowledge()
        async with self._lock:
            ids, self._page, self._has_current = [it["id"] for it in self._page], deque(), False
            # Later, another consumer may have them.
            if ids and time.monotonic() - self._taken_at < self._lease * RELEASE_FRACTION:
                with suppress(NomadError):
                    await self._post("releases", ids)

    async def _post(self, resource: str, ids: list[str]) -> None:
        path, body = f"{trigger_path(self._name)}/{resource}", to_json({"ids": ids})
        # It is idempotent, so it is retried like a read.
        await self._send(Request("POST", path, Resend.READ, JSON, body))

    async def _send(self, request: Request) -> Response:
        return await self._transport.send(request, self._transport.deadline(self._timeout))


class AsyncEvents:
    """An iterator over a trigger's events. An event is handled once the next one is requested."""

    def __init__(self, consumer: Consumer, running: set[Consumer]) -> None:
        self._consumer, self._events = consumer, consumer.run(running)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> TriggerEvent:
        return await anext(self._events)

    async def acknowledge(self) -> None:
        """Acknowledges all events so far, including the last."""
        self._consumer.complete_current()
        await self._consumer.acknowledge()

    async def aclose(self) -> None:
        """Acknowledges the handled events, and leaves the others to the next consumer."""
        self._consumer.is_left = True
        await self._consumer.close()
        # A generator that waits for a page ends by itself.
        with suppress(RuntimeError):
            await self._events.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        """Without an exception, the last event counts as handled too."""
        try:
            if error is None:
                await self.acknowledge()
        finally:
            await self.aclose()
