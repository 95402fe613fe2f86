"""The driver of the Python clients: `driver.py sync` or `driver.py asyncio`."""

import asyncio
import dataclasses
import inspect
import json
import re
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import nomad_store as nomad

Json = dict[str, Any]

OPERATIONS: dict[str, Callable[..., nomad.BatchOperation]] = {
    "get": nomad.Get,
    "check": nomad.Check,
    "put": nomad.Put,
    "delete": nomad.Delete,
    "increment": nomad.Increment,
    "patch": nomad.Patch,
    "touch": nomad.Touch,
    "move": nomad.Move,
}

AREAS: dict[str, Callable[[Any], object]] = {
    "box": lambda it: nomad.Box(*it),
    "circle": lambda it: nomad.Circle(it[:2], it[2]),
    "polygon": nomad.Polygon,
    "geojson": nomad.GeoJson,
    "fence": nomad.Fence,
    "around": lambda it: nomad.Around(*it),
}


def arguments(request: Json) -> Json:
    """Converts a request's members into keyword arguments."""
    converted = {}
    for member, value in request.items():
        name = re.sub("[A-Z]", lambda upper: "_" + upper[0].lower(), member)
        if name.endswith("_ms"):
            name, value = name.removesuffix("_ms"), value / 1000
        elif name == "if":
            name = "if_"
        elif name == "near":
            value = nomad.Near(**value)
        elif name == "area":
            [(shape, parameters)] = value.items()
            value = AREAS[shape](parameters)
        elif name == "detail":
            value = value.encode()
        elif name == "operations":
            value = [OPERATIONS[it["op"]](**arguments(it)) for it in value]
        converted["merge_patch" if name == request["op"] == "patch" else name] = value
    del converted["op"]
    return converted


def members_of(value: Any) -> Json:
    return {
        re.sub("_(.)", lambda lower: lower[1].upper(), field.name): getattr(value, field.name)
        for field in dataclasses.fields(value)
    }


def encode(value: Any) -> object:
    if isinstance(value, nomad.FieldSummary):
        times = value.true_time, value.false_time, value.stop_true_time
        return [value.first, value.last, *(round(it * 1000) for it in times)]
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, nomad.Position):
        return [it for it in dataclasses.astuple(value) if it is not None]
    if isinstance(value, nomad.Sample):
        return [round(value.time * 1000), value.position, value.detail]
    if isinstance(value, nomad.NomadError):
        kind = type(value).__name__
        details = dict(code=value.code, operation=value.operation, position=value.position)
        return dict(kind=kind, message=str(value), **details)
    members = members_of(value)
    for name in "positionTime", "start", "end":
        if members.get(name):
            members[name] = round(members[name] * 1000)
    members["positionLive"] = members.get("positionLive") or None
    return members


class Driver:
    def __init__(self, is_sync: bool) -> None:
        self.is_sync = is_sync
        self.client: Any = None
        self.streams: dict[str, Any] = {}
        self.changes: list[tuple[str, str]] = []

    async def call(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        if self.is_sync:
            return await asyncio.to_thread(function, *args, **kwargs)
        result = function(*args, **kwargs)
        return await result if inspect.isawaitable(result) else result

    async def collect(self, items: Any) -> list[Any]:
        if isinstance(items, AsyncIterator):
            return [item async for item in items]
        return await asyncio.to_thread(list, items)

    async def close(self) -> None:
        if self.client is not None:
            await self.call(self.client.close)
        self.streams.clear()

    async def respond(self, request: Json) -> Json:
        try:
            return {"ok": await self.execute(request["op"], arguments(request))}
        except nomad.NomadError as error:
            return {"error": error}

    async def execute(self, op: str, given: Json) -> object:
        client, streams = self.client, self.streams
        match op:
            case "connect":
                await self.close()
                if "token_file" in given:
                    given["token"] = Path(given.pop("token_file")).read_text
                create = nomad.Client if self.is_sync else nomad.AsyncClient
                self.client = create(given.pop("addresses"), ca=given.pop("ca_file", None), **given)
            case "parallel":
                return await asyncio.gather(*map(self.respond, given["requests"]))
            case "update":

                def append(old: nomad.Object | None) -> str:
                    return f"{old.text if old else ''}{given['append']}"

                return await self.call(client.update, given["id"], append)
            case "list":
                return [info.id for info in await self.collect(client.list(**given))]
            case "nearby":
                centre = given.pop("position", None) or given.pop("id")
                return await self.collect(client.nearby(centre, **given))
            case "within" | "intersects" | "trips" | "visits":
                return await self.collect(getattr(client, op)(**given))
            case "tripTotals":
                totals = await self.collect(client.trip_totals(**given))
                return [members_of(it) | {"tripMs": round(it.trip_time * 1000)} for it in totals]
            case "visitTotals":
                totals = await self.collect(client.visit_totals(**given))
                return [members_of(it) | {"durationMs": round(it.duration * 1000)} for it in totals]
            case "bind":
                return nomad.bind(given["where"], *given["parameters"])
            case "watch" | "view":
                if op in streams:
                    await self.call(streams.pop(op).close)
                selector = given.pop("area", None) or given.pop("ids", None)
                if op == "view":
                    self.changes = changes = []
                    given["on_change"] = lambda event: changes.append((event.kind, event.id))
                streams[op] = await self.call(getattr(client, op), selector, **given)
            case "putTrigger":
                return {"fenceCount": (await self.call(client.put_trigger, **given)).fence_count}
            case "deleteTrigger":
                return await self.call(client.delete_trigger, **given)
            case "putHistoryRule":
                return await self.call(client.put_history_rule, **given)
            case "deleteHistoryRule":
                return await self.call(client.delete_history_rule, **given)
            case "history":
                return await self.collect(client.history(**given))
            case "historyFields":
                return [it.fields for it in await self.collect(client.history(**given))]
            case "positionAt":
                return await self.call(client.position_at, **given)
            case "eraseHistory":
                return await self.call(client.erase_history, **given)
            case "forget":
                await self.call(client.forget, given["id"], rewrite=False)
            case "events":
                streams[op] = client.events(given.pop("name"), **given)
            case "closeEvents":
                events = streams.pop("events")
                await self.call(events.__exit__ if self.is_sync else events.__aexit__, None)
            case "leaveEvents":
                del streams["events"]
            case "countListed":
                return await self.call(client.count, **given)
            case "nextEvents":
                step = next if self.is_sync else anext
                taken = [await self.call(step, streams["events"]) for _ in range(given["count"])]
                return [
                    [it.id, it.kind, it.subject, it.fence, round(it.time * 1000), it.sequence]
                    for it in taken
                ]
            case "nextEventWithFields":
                event = await self.call(next if self.is_sync else anext, streams["events"])
                shown = {name: getattr(event, name) for name in ("kind", "subject", "fence")}
                return {**shown, "fields": event.fields, "fieldsTruncated": event.fields_truncated}
            case "views":
                views = [self.call(client.view, **given) for _ in range(given.pop("count"))]
                streams[op] = await asyncio.gather(*views)
            case "hold":
                streams[op] = await self.call(client.hold, **given)
            case "release":
                await self.call(streams.pop("hold").release)
            case "changes":
                return [*self.changes]
            case "bookmark":
                return streams["watch"].bookmark
            case "setArea":
                streams["view"].set_area(given["area"])
            case "next":
                return await self.call(next if self.is_sync else anext, streams["watch"])
            case "entries":
                view = streams["view"]
                return {"isCurrent": view.is_current, "entries": list(view.values())}
            case "send" | "flush":
                upsert = given.pop("upsert", False)
                if "positions" not in streams:
                    streams["positions"] = await self.call(client.positions, upsert=upsert)
                return await self.call(getattr(streams["positions"], op), **given)
            case _:
                return await self.call(getattr(client, op), **given)
        return None


async def main() -> None:
    driver = Driver(is_sync={"sync": True, "asyncio": False}[sys.argv[1]])
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps(await driver.respond(json.loads(line)), default=encode), flush=True)
    await driver.close()


if __name__ == "__main__":
    asyncio.run(main())
