"""Triggers, and the iterator over their events."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from urllib.parse import quote

from . import _wire
from ._errors import Invalid, Unavailable
from ._model import Position, decode_detail, decode_point, to_json, to_ms, to_utf8
from ._nodes import backoff
from ._requests import JSON, with_query
from ._transport import Request, Resend, Transport

WAIT_MS = 10_000
"""A node ends the wait earlier if the attempt has less time."""


@dataclass(frozen=True, slots=True)
class Trigger:
    name: str
    ready: bool
    """Whether every node has the trigger and its fences."""
    fence_count: int
    invalid_fences: Mapping[str, str]
    """The first objects that are skipped as fences, each with the reason."""
    secret: str | None
    """The key of the webhook's signatures."""


@dataclass(frozen=True, slots=True)
class TriggerEvent:
    id: str
    """The same in every delivery of this event."""
    kind: str
    """`enter`, `exit`, `dwell`, `gap` or `dropped`."""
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


def trigger_path(name: str) -> str:
    if name in ("", ".", ".."):
        raise Invalid(f"{name!r} is not the name of a trigger")
    return f"/triggers/{quote(to_utf8(name), safe='')}"


def decode_trigger(item: _wire.Trigger) -> Trigger:
    invalid = {fence["id"]: fence["reason"] for fence in item["invalidFences"]}
    return Trigger(item["name"], item["ready"], item["fenceCount"], invalid, item.get("secret"))


def _decode_event(item: _wire.TriggerEvent) -> TriggerEvent:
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
    )


async def consume(
    transport: Transport, name: str, page_size: int, lease: float, timeout: float | None
) -> AsyncIterator[TriggerEvent]:
    path = trigger_path(name)
    query = {"limit": page_size, "leaseMs": to_ms(lease) or 1, "waitMs": WAIT_MS}
    take = Request("GET", with_query(f"{path}/events", query), Resend.READ, {})
    processed: list[str] = []
    has_started, failures = False, 0
    while True:
        try:
            if processed:
                # It is idempotent, so it is retried like a read.
                body = to_json({"ids": processed})
                request = Request("POST", f"{path}/acks", Resend.READ, JSON, body)
                await transport.send(request, transport.deadline(timeout))
                processed = []
            response = await transport.send(take, transport.deadline(timeout))
        except Unavailable:
            if not has_started:
                raise
            failures += 1
            await asyncio.sleep(backoff(failures))
            continue
        has_started, failures = True, 0
        page: _wire.TriggerEvents = response.json()
        for item in page["events"]:
            yield _decode_event(item)
            processed.append(item["id"])
