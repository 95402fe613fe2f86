"""Every name, parameter and attribute beyond those of e96d2aa9. It passes by type-checking."""

from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime

from nomad_store import (
    Area,
    AsyncClient,
    AsyncEvents,
    BatchOperation,
    Client,
    Entry,
    Event,
    Events,
    Get,
    Move,
    MoveResult,
    NomadError,
    Object,
    Point,
    Position,
    RefusedMove,
    Result,
    Sample,
    TriggerEvent,
)

TIME = datetime(2026, 5, 17, tzinfo=UTC)
OPERATIONS: list[BatchOperation] = [
    Get("id"),
    Move("id", (1, 2), patch={"a": 1}, ttl=1, upsert=True, detail=b"detail", recorded_at=TIME),
]


def clients() -> tuple[Client, AsyncClient]:
    return Client("address", route_fast=True), AsyncClient("address", route_fast=True)


def blocking_moves(store: Client) -> tuple[MoveResult, list[Result]]:
    store.move("id", (1, 2), patch={"a": 1}, recorded_at=TIME)
    store.positions().send("id", (1, 2), recorded_at=TIME)
    store.positions().send("id", (1, 2), recorded_at=1.5)
    store.report("id", (1, 2), patch={"a": 1}, ttl=1, upsert=True, detail=b"detail")
    moved = store.report("id", (1, 2), recorded_at=1.5, mode="live", timeout=1)
    return moved, store.batch(OPERATIONS)


def blocking_queries(store: Client, area: Area) -> list[int]:
    store.nearby((1, 2), max_age=1.5)
    store.within(area, max_age=1.5)
    return [store.count(area, max_age=1.5), store.count(prefix="a")]


def blocking_history_rules(store: Client) -> list[bool]:
    is_ready = store.put_history_rule(
        "name", subjects="van:", retention=60.5, min_interval=1.5, into="tracks:", timeout=1
    )
    return [is_ready, store.delete_history_rule("name", timeout=1)]


def blocking_history(store: Client) -> tuple[Iterator[Sample], Sample | None, int]:
    track = store.history("id", start=1.5, end=TIME, timeout=1)
    sample = store.position_at("id", at=TIME, timeout=1)
    return track, sample, store.erase_history("id", start=1.5, end=TIME, timeout=1)


def blocking_triggers(store: Client) -> TriggerEvent:
    store.put_trigger("name", subjects="van:", silent=10.5, kinds=["silent", "resumed"])
    store.put_trigger(
        "name", subjects="van:", secret_overlap=1.5, webhook_timeout=1.5, webhook_concurrency=1
    )
    events: Events = store.events("name")
    events.acknowledge()
    events.close()
    with events as entered:
        return next(entered)


async def asyncio_moves(store: AsyncClient) -> tuple[MoveResult, list[Result]]:
    await store.move("id", (1, 2), patch={"a": 1}, recorded_at=TIME)
    store.positions().send("id", (1, 2), recorded_at=TIME)
    store.positions().send("id", (1, 2), recorded_at=1.5)
    await store.report("id", (1, 2), patch={"a": 1}, ttl=1, upsert=True, detail=b"detail")
    moved = await store.report("id", (1, 2), recorded_at=1.5, mode="live", timeout=1)
    return moved, await store.batch(OPERATIONS)


async def asyncio_queries(store: AsyncClient, area: Area) -> list[int]:
    store.nearby((1, 2), max_age=1.5)
    store.within(area, max_age=1.5)
    return [await store.count(area, max_age=1.5), await store.count(prefix="a")]


async def asyncio_history_rules(store: AsyncClient) -> list[bool]:
    is_ready = await store.put_history_rule(
        "name", subjects="van:", retention=60.5, min_interval=1.5, into="tracks:", timeout=1
    )
    return [is_ready, await store.delete_history_rule("name", timeout=1)]


async def asyncio_history(store: AsyncClient) -> tuple[AsyncIterator[Sample], Sample | None, int]:
    track = store.history("id", start=1.5, end=TIME, timeout=1)
    sample = await store.position_at("id", at=TIME, timeout=1)
    return track, sample, await store.erase_history("id", start=1.5, end=TIME, timeout=1)


async def asyncio_triggers(store: AsyncClient) -> TriggerEvent:
    await store.put_trigger("name", subjects="van:", silent=10.5, kinds=["silent", "resumed"])
    await store.put_trigger(
        "name", subjects="van:", secret_overlap=1.5, webhook_timeout=1.5, webhook_concurrency=1
    )
    events: AsyncEvents = store.events("name")
    await events.acknowledge()
    await events.aclose()
    async with events as entered:
        return await anext(entered)


def position_times(stored: Object, entry: Entry, event: Event) -> list[float | None]:
    return [stored.position_time, entry.position_time, event.position_time]


def positions_of_refusals(error: NomadError, refused: RefusedMove) -> list[Position | None]:
    return [error.position, refused.position]


def late_moves(moved: MoveResult, result: Result) -> tuple[bool, bool | None]:
    return moved.ignored, result.ignored


def sample_attributes(it: Sample) -> tuple[float, Position, bytes | None]:
    return it.time, it.position, it.detail


def move_attributes(
    it: Move,
) -> tuple[str, Point, object, int | None, bool, bytes | None, float | datetime | None]:
    return it.id, it.position, it.patch, it.ttl, it.upsert, it.detail, it.recorded_at
