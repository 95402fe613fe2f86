"""Every name, parameter and attribute beyond those of 28ebe2e5. It passes by type-checking."""

from collections.abc import AsyncIterator, Iterator, Mapping

from nomad_store import (
    Area,
    Around,
    AsyncClient,
    Client,
    Entry,
    Event,
    Object,
    ObjectInfo,
    Position,
    Trigger,
    TriggerEvent,
    bind,
)

WHERE: str = bind("a = ? AND b IN ?", "text", [1, 2])


def blocking_queries(
    store: Client, area: Area
) -> tuple[Iterator[ObjectInfo], list[Iterator[Entry]], int]:
    hits = [
        store.nearby((1, 2), 1, where=WHERE, order_by="a", min_z=0, max_z=1),
        store.within(area, where=WHERE, order_by="a", min_z=0, max_z=1),
        store.intersects(area, limit=1, prefix="a", where=WHERE, order_by="a", values=True),
        store.intersects((1, 2), page_size=1, mode="fast", timeout=1),
    ]
    count = store.count(area, where=WHERE, min_z=0, max_z=1)
    return store.list(where=WHERE, order_by="a"), hits, count


def blocking_streams(store: Client, area: Area | Around) -> str | None:
    store.move("id", (1, 2), detail=b"detail", recorded_at=1.5)
    store.positions(upsert=True).send("id", (1, 2), detail=b"detail")
    view = store.view(area, where=WHERE, min_z=0, max_z=1, rings=[(1, 2)], dwell=1, on_change=print)
    view.set_area(area)
    watch = store.watch(area, where=WHERE, min_z=0, max_z=1, rings=[(1, 2)], resume="bookmark")
    watch.set_area(area)
    return watch.bookmark


def blocking_triggers(store: Client) -> tuple[Trigger, Iterator[TriggerEvent], bool]:
    trigger = store.put_trigger(
        "name",
        subjects="van:",
        fences="site:",
        where=WHERE,
        kinds=["enter"],
        dwell=1,
        exit_buffer=1,
        retention=1,
        webhook="url",
        secret="secret",
        timeout=1,
    )
    events = store.events("name", page_size=1, lease=1, timeout=1)
    return trigger, events, store.delete_trigger("name", timeout=1)


async def asyncio_queries(
    store: AsyncClient, area: Area
) -> tuple[AsyncIterator[ObjectInfo], list[AsyncIterator[Entry]], int]:
    hits = [
        store.nearby((1, 2), 1, where=WHERE, order_by="a", min_z=0, max_z=1),
        store.within(area, where=WHERE, order_by="a", min_z=0, max_z=1),
        store.intersects(area, limit=1, prefix="a", where=WHERE, order_by="a", values=True),
        store.intersects((1, 2), page_size=1, mode="fast", timeout=1),
    ]
    count = await store.count(area, where=WHERE, min_z=0, max_z=1)
    return store.list(where=WHERE, order_by="a"), hits, count


async def asyncio_streams(store: AsyncClient, area: Area | Around) -> str | None:
    await store.move("id", (1, 2), detail=b"detail", recorded_at=1.5)
    store.positions(upsert=True).send("id", (1, 2), detail=b"detail")
    view = store.view(area, where=WHERE, min_z=0, max_z=1, rings=[(1, 2)], dwell=1, on_change=print)
    view.set_area(area)
    watch = store.watch(area, where=WHERE, min_z=0, max_z=1, rings=[(1, 2)], resume="bookmark")
    watch.set_area(area)
    return watch.bookmark


async def asyncio_triggers(store: AsyncClient) -> tuple[Trigger, AsyncIterator[TriggerEvent], bool]:
    trigger = await store.put_trigger(
        "name",
        subjects="van:",
        fences="site:",
        where=WHERE,
        kinds=["enter"],
        dwell=1,
        exit_buffer=1,
        retention=1,
        webhook="url",
        secret="secret",
        timeout=1,
    )
    events = store.events("name", page_size=1, lease=1, timeout=1)
    return trigger, events, await store.delete_trigger("name", timeout=1)


def details(stored: Object, entry: Entry, event: Event) -> list[bytes | None]:
    return [stored.detail, entry.detail, event.detail]


def sort_keys(listed: ObjectInfo, entry: Entry) -> list[float | str | None]:
    return [listed.sort_key, entry.sort_key]


def trigger_attributes(it: Trigger) -> tuple[str, bool, int, Mapping[str, str], str | None]:
    return it.name, it.ready, it.fence_count, it.invalid_fences, it.secret


def event_attributes(
    it: TriggerEvent,
) -> tuple[list[str], str | None, Position | None, bytes | None, float, int, int | None]:
    texts = [it.id, it.kind, it.subject, it.cause]
    return texts, it.fence, it.position, it.detail, it.time, it.sequence, it.count
