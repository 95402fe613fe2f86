"""Every name in `__all__`, with its parameters and attributes. It passes by type-checking."""

import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Any

from nomad_store import (
    Area,
    Around,
    AsyncClient,
    AsyncPositionStream,
    AsyncView,
    AsyncWatch,
    Box,
    Check,
    Circle,
    Client,
    Delete,
    EditRefused,
    Entry,
    Event,
    Fence,
    GeoJson,
    Get,
    Increment,
    Invalid,
    Mode,
    NomadError,
    NotDone,
    NotFound,
    Object,
    ObjectInfo,
    Operation,
    OutcomeUnknown,
    Patch,
    PermissionDenied,
    Point,
    Polygon,
    Position,
    PositionStream,
    PreconditionFailed,
    Put,
    RefusedMove,
    Result,
    Touch,
    Unauthenticated,
    Unavailable,
    Value,
    View,
    Watch,
)

MODES: list[Mode] = ["safe", "fast"]
VALUES: list[Value] = [b"bytes", "text", 1, 1.5, {"a": 1}, [1]]
POINTS: list[Point] = [
    (1, 2),
    [1, 2, 3],
    Position(x=1, y=2, z=3),
    Position.earth(lon=1, lat=2, z=3),
]
AREAS: list[Area] = [
    Box(min_x=0, min_y=0, max_x=1, max_y=1),
    Circle(centre=(1, 2), radius=1),
    Polygon(corners=POINTS),
    GeoJson(shape={}),
    Fence(id="id"),
]
OPERATIONS: list[Operation] = [
    Get("id", if_version="version", must_exist=True, must_not_exist=True),
    Check("id", if_version="version", must_exist=True, must_not_exist=True),
    Put("id", value="text", content_type="a/b", ttl=1, position=(1, 2), must_not_exist=True),
    Delete("id", if_version="version", must_exist=True),
    Increment("id", by=1, pointer="/a", min=0, max=1, ttl=1, must_exist=True),
    Patch("id", merge_patch={}, ttl=1, if_version="version"),
    Touch("id", ttl=1, if_version="version"),
]
ERRORS: list[type[NomadError]] = [NotDone, OutcomeUnknown]
NOT_DONE: list[type[NotDone]] = [
    EditRefused,
    Invalid,
    NotFound,
    PermissionDenied,
    PreconditionFailed,
    Unauthenticated,
    Unavailable,
]


def blocking_settings(context: ssl.SSLContext) -> None:
    with Client(
        ["localhost:8080"], mode="fast", timeout=1, attempt_timeout=1, resend_window=1
    ) as store:
        store.close()
    Client("localhost:8080", discover=True, pipeline=True, token="token", ca="ca.crt")
    Client("localhost:8080", token=lambda: "token", ca=context)


def blocking_calls(store: Client) -> tuple[Object | None, list[str], bool, int, list[Result]]:
    store.move("id", (1, 2), ttl=1, upsert=True, mode="live", timeout=1)
    versions = [
        store.put("id", "text", content_type="a/b", ttl=1, position=(1, 2), mode="fast", timeout=1),
        store.put("id", "text", if_version="version", must_exist=True, must_not_exist=True),
        store.patch("id", {}, ttl=1, if_version="version", timeout=1),
        store.touch("id", 1, if_version="version", timeout=1),
        store.update("id", lambda old: old.value if old else "text", timeout=1),
    ]
    store.increment("id", if_version="version", must_exist=True, timeout=1)
    results = store.batch(OPERATIONS, mode="fast", timeout=1)
    return (
        store.get("id", mode="fast", timeout=1),
        versions,
        store.delete("id", if_version="version", mode="fast", timeout=1),
        store.increment("id", by=1, pointer="/a", min=0, max=1, ttl=1),
        results + store.transaction(OPERATIONS, timeout=1),
    )


def blocking_queries(
    store: Client, area: Area
) -> tuple[Iterator[ObjectInfo], list[Iterator[Entry]], int]:
    hits = [
        store.nearby("id", radius=1, limit=1, prefix="a", values=True),
        store.nearby((1, 2), page_size=1, mode="fast", timeout=1),
        store.within(area, limit=1, prefix="a", values=True, page_size=1, mode="fast", timeout=1),
    ]
    count = store.count(area, prefix="a", mode="fast", timeout=1)
    return store.list(prefix="a", page_size=1, timeout=1), hits, count


def blocking_streams(
    store: Client, area: Area
) -> tuple[Iterator[Event], Mapping[str, Entry], bool, list[RefusedMove]]:
    watch: Watch = store.watch(area, prefix="a", values=True, max_hz=1, margin=0.1)
    with store.watch(["id"], snapshot=False, kinds=["put"], dwell=1) as by_ids:
        by_ids.close()
    view: View = store.view("id", prefix="a", values=True, max_hz=1, margin=0.1)
    with store.view(Around(id="id", radius=1)) as around:
        around.close()
    moves: PositionStream = store.positions()
    with store.positions() as stream:
        stream.send("id", (1, 2))
        stream.close()
    return watch, view, view.is_current, moves.flush(timeout=1)


async def asyncio_settings(context: ssl.SSLContext) -> None:
    async with AsyncClient(
        ["localhost:8080"], mode="fast", timeout=1, attempt_timeout=1, resend_window=1
    ) as store:
        await store.close()
    AsyncClient("localhost:8080", discover=True, pipeline=True, token="token", ca="ca.crt")
    AsyncClient("localhost:8080", token=lambda: "token", ca=context)


async def asyncio_calls(
    store: AsyncClient,
) -> tuple[Object | None, list[str], bool, int, list[Result]]:
    await store.move("id", (1, 2), ttl=1, upsert=True, mode="live", timeout=1)
    versions = [
        await store.put(
            "id", "text", content_type="a/b", ttl=1, position=(1, 2), mode="fast", timeout=1
        ),
        await store.put("id", "text", if_version="version", must_exist=True, must_not_exist=True),
        await store.patch("id", {}, ttl=1, if_version="version", timeout=1),
        await store.touch("id", 1, if_version="version", timeout=1),
        await store.update("id", lambda old: old.value if old else "text", timeout=1),
    ]
    await store.increment("id", if_version="version", must_exist=True, timeout=1)
    results = await store.batch(OPERATIONS, mode="fast", timeout=1)
    return (
        await store.get("id", mode="fast", timeout=1),
        versions,
        await store.delete("id", if_version="version", mode="fast", timeout=1),
        await store.increment("id", by=1, pointer="/a", min=0, max=1, ttl=1),
        results + await store.transaction(OPERATIONS, timeout=1),
    )


async def asyncio_queries(
    store: AsyncClient, area: Area
) -> tuple[AsyncIterator[ObjectInfo], list[AsyncIterator[Entry]], int]:
    hits = [
        store.nearby("id", radius=1, limit=1, prefix="a", values=True),
        store.nearby((1, 2), page_size=1, mode="fast", timeout=1),
        store.within(area, limit=1, prefix="a", values=True, page_size=1, mode="fast", timeout=1),
    ]
    count = await store.count(area, prefix="a", mode="fast", timeout=1)
    return store.list(prefix="a", page_size=1, timeout=1), hits, count


async def asyncio_streams(
    store: AsyncClient, area: Area
) -> tuple[AsyncIterator[Event], Mapping[str, Entry], bool, list[RefusedMove]]:
    watch: AsyncWatch = await store.watch(area, prefix="a", values=True, max_hz=1, margin=0.1)
    async with store.watch(["id"], snapshot=False, kinds=["put"], dwell=1) as by_ids:
        await by_ids.close()
    view: AsyncView = await store.view("id", prefix="a", values=True, max_hz=1, margin=0.1)
    async with store.view(Around(id="id", radius=1)) as around:
        await around.close()
    moves: AsyncPositionStream = await store.positions()
    async with store.positions() as stream:
        stream.send("id", (1, 2))
        await stream.close()
    return watch, view, view.is_current, await moves.flush(timeout=1)


def position_members(it: Position) -> tuple[float, float, float | None, float, float]:
    return it.x, it.y, it.z, it.lon, it.lat


def object_members(it: Object) -> tuple[str, bytes, str, str | None, int | None, Position | None]:
    return it.id, it.value, it.version, it.content_type, it.expires_at, it.position


def object_info_members(it: ObjectInfo) -> tuple[str, str, int, str | None, int | None]:
    return it.id, it.version, it.size, it.content_type, it.expires_at


def entry_members(it: Entry) -> tuple[str, str, Position | None, float | None, bytes | None]:
    return it.id, it.version, it.position, it.distance, it.value


def event_members(
    it: Event,
) -> tuple[
    str, str, str | None, Position | None, float | None, bytes | None, str | None, tuple[str, ...]
]:
    return it.kind, it.id, it.version, it.position, it.distance, it.value, it.cause, it.missing


def decoders(it: Object | Entry | Event) -> tuple[str, Any]:
    return it.text, it.json


def refused_move_members(it: RefusedMove) -> tuple[str, str, str]:
    return it.id, it.code, it.message


def result_members(it: Result) -> tuple[str | None, int | None, Object | None, NomadError | None]:
    return it.version, it.number, it.object, it.error


def error_members(
    it: NomadError,
) -> tuple[str | None, int | None, str | None, int | None, str | None]:
    return it.code, it.status, it.field, it.operation, it.request_id
