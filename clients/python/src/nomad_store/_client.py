"""The asyncio client. The blocking one runs it on a thread."""

import asyncio
import builtins
import inspect
import itertools
import json
import math
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Literal, Self

from . import _requests, _wire
from ._areas import Area, Circle, point_of, query_area
from ._arguments import checked
from ._credentials import Authority, TokenSource
from ._errors import LOGGER, Invalid, NotFound, OutcomeUnknown, PreconditionFailed, Unavailable
from ._history import PartialTrack, Sample, decode_partial_track, decode_samples, rule_path
from ._history_search import Trip, Visit, decode_trip, decode_visit, search_query
from ._history_totals import (
    TripTotal,
    VisitTotal,
    decode_trip_total,
    decode_visit_total,
    grouping_query,
)
from ._hold import AsyncHold
from ._hub import Hubs
from ._model import (
    Entry,
    Event,
    Mode,
    MoveResult,
    Object,
    ObjectInfo,
    Point,
    Position,
    Time,
    Value,
    decode_detail,
    decode_hit,
    decode_info,
    decode_time,
    encode_point,
    encode_value,
    present,
    to_json,
    to_ms,
    to_unix_ms,
)
from ._nodes import Nodes, backoff
from ._operations import (
    BatchOperation,
    Delete,
    Get,
    Increment,
    Move,
    Near,
    Operation,
    Patch,
    Put,
    Result,
    decode_results,
    has_condition,
    move_body,
)
from ._positions import AsyncPositionStream
from ._requests import JSON, condition, expiry, object_path, requiring, with_query, write
from ._router import Subject
from ._stream import Registry
from ._transport import Request, Resend, Response, Transport
from ._triggers import AsyncEvents, Consumer, Trigger, decode_trigger, trigger_path
from ._view import AsyncView
from ._watch import AsyncWatch, Selector, encode_rings, start_request


def _filters(
    prefix: str, where: str | None, min_z: float | None = None, max_z: float | None = None
) -> dict[str, object]:
    return {"prefix": prefix or None, "where": where, "minZ": min_z, "maxZ": max_z}


def _duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{to_ms(seconds)}ms"


def _visited_area(area: Area | None, fences: str | None) -> bytes | None:
    if (area is None) == (fences is None):
        raise Invalid("give exactly one of area and fences, the prefix of the fences' ids")
    return None if area is None else to_json(query_area(area))


class AsyncClient:
    """A client of a nomad network, for one event loop at a time. Creating it sends nothing.

    Durations are seconds. `ca` is a PEM file, its text, or an `ssl.SSLContext`. `token` is a
    bearer token, or a function that returns one, and is called again when a node refuses it.
    """

    @checked
    def __init__(
        self,
        address: str | Sequence[str],
        *,
        mode: Mode = "safe",
        timeout: float = 15.0,
        attempt_timeout: float = 5.0,
        resend_window: float = 5.0,
        discover: bool = True,
        pipeline: bool = True,
        route_fast: bool = False,
        token: TokenSource | None = None,
        ca: Authority | None = None,
    ) -> None:
        if mode not in ("safe", "fast"):
            raise Invalid(f"the mode {mode!r:.80} is neither safe nor fast")
        self._mode = mode
        self._streams: Registry = weakref.WeakValueDictionary()
        self._consumers: set[Consumer] = set()
        self._transport = Transport(
            Nodes(address, is_secure=token is not None or ca is not None),
            timeout=timeout,
            attempt_timeout=attempt_timeout,
            resend_window=resend_window,
            discover=discover,
            pipeline=pipeline,
            route_fast=route_fast,
            token=token,
            ca=ca,
        )
        self._hubs = Hubs(self._transport)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the client's streams and connections."""
        self._transport.enter_loop()
        for stream in [*self._streams.values()]:
            await stream.close()
        for consumer in [*self._consumers]:
            await consumer.close()
        await self._hubs.close()
        await self._transport.close()

    @checked
    async def get(
        self, id: str, *, mode: Mode | None = None, timeout: float | None = None
    ) -> Object | None:
        """Returns the object, or None if it is absent."""
        mode_header = {"nomad-mode": mode or self._mode}
        request = Request("GET", object_path(id), Resend.READ, mode_header, subject=id)
        try:
            response = await self._send(request, timeout, Get(id))
        except NotFound:
            return None
        headers, position = response.headers, None
        if "nomad-position" in headers:
            position = Position(*map(float, headers["nomad-position"].split(",")))
        content_type, expires_at = headers.get("content-type"), int(headers.get("nomad-expires", 0))
        return Object(
            id,
            response.body,
            response.version,
            content_type,
            expires_at or None,
            position,
            decode_detail(headers.get("nomad-position-detail")),
            decode_time(headers.get("nomad-position-time")),
            bool(headers.get("nomad-position-live")),
        )

    @checked
    async def put(
        self,
        id: str,
        value: Value,
        *,
        content_type: str | None = None,
        ttl: int | None = None,
        position: Point | None = None,
        if_: str | None = None,
        near: Near | None = None,
        if_version: str | None = None,
        must_exist: bool = False,
        must_not_exist: bool = False,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> str:
        """Stores bytes, text or JSON, and returns the new version. `if_` is as in `patch`."""
        body, default_type = encode_value(value)
        required = condition(if_version, must_exist, must_not_exist)
        headers = {"content-type": content_type or default_type, **required, **expiry(ttl)}
        if position is not None:
            headers["nomad-position"] = ",".join(map(str, encode_point(position).values()))
        mode = mode or ("safe" if required or if_ is not None or near else self._mode)
        request = write("PUT", id, requiring("", if_, near), mode, headers, body)
        operation = Put(
            id,
            body,
            content_type=headers["content-type"],
            ttl=ttl,
            position=position,
            if_=if_,
            near=near,
            if_version=if_version,
            must_exist=must_exist,
            must_not_exist=must_not_exist,
        )
        return (await self._send(request, timeout, operation)).version

    @checked
    async def delete(
        self,
        id: str,
        *,
        if_: str | None = None,
        near: Near | None = None,
        if_version: str | None = None,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Returns whether the object existed. `if_` is as in `patch`."""
        required = condition(if_version)
        mode = mode or ("safe" if required or if_ is not None or near else self._mode)
        request = write("DELETE", id, requiring("", if_, near), mode, required)
        try:
            await self._send(
                request, timeout, Delete(id, if_=if_, near=near, if_version=if_version)
            )
        except NotFound:
            return False
        return True

    @checked
    async def increment(
        self,
        id: str,
        by: int = 1,
        *,
        pointer: str | None = None,
        min: int | None = None,
        max: int | None = None,
        clamp: bool = False,
        ttl: int | None = None,
        if_: str | None = None,
        near: Near | None = None,
        if_version: str | None = None,
        must_exist: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Adds to the value, or to its JSON field at `pointer`, and returns the result.

        With `clamp`, the result stops at `min` or `max`, instead of being refused.
        """
        edit: _wire.NewIncrement = {"by": by, "pointer": pointer, "min": min, "max": max}
        if clamp:
            edit["clamp"] = True
        headers = {**JSON, **condition(if_version, must_exist), **expiry(ttl)}
        suffix = requiring("/increment", if_, near)
        request = write("POST", id, suffix, "safe", headers, to_json(edit))
        operation = Increment(
            id,
            by,
            pointer=pointer,
            min=min,
            max=max,
            clamp=clamp,
            ttl=ttl,
            if_=if_,
            near=near,
            if_version=if_version,
            must_exist=must_exist,
        )
        result: _wire.Incremented = (await self._send(request, timeout, operation)).json()
        return result["number"]

    @checked
    async def patch(
        self,
        id: str,
        merge_patch: object,
        *,
        ttl: int | None = None,
        if_: str | None = None,
        near: Near | None = None,
        if_version: str | None = None,
        timeout: float | None = None,
    ) -> str:
        """Applies a JSON merge patch (RFC 7396), and returns the new version.

        `if_` is a filter, such as `state = 'free'`: see `bind`. Unless the object's value matches
        it, the call raises `PreconditionFailed`.
        """
        media_type = {"content-type": "application/merge-patch+json"}
        headers = {**media_type, **condition(if_version), **expiry(ttl)}
        suffix = requiring("", if_, near)
        request = write("PATCH", id, suffix, "safe", headers, to_json(merge_patch))
        operation = Patch(id, merge_patch, ttl=ttl, if_=if_, near=near, if_version=if_version)
        return (await self._send(request, timeout, operation)).version

    @checked
    async def touch(
        self,
        id: str,
        ttl: int,
        *,
        if_: str | None = None,
        near: Near | None = None,
        if_version: str | None = None,
        timeout: float | None = None,
    ) -> str:
        """Sets the expiry, or with 0 removes it, and returns the new version."""
        headers = {**condition(if_version), **(expiry(ttl) if ttl else {"nomad-expires": "0"})}
        request = write("POST", id, requiring("/touch", if_, near), "safe", headers)
        return (await self._send(request, timeout)).version

    @checked
    async def update(
        self,
        id: str,
        fn: Callable[[Object | None], Value | Awaitable[Value]],
        *,
        timeout: float | None = None,
    ) -> str:
        """Replaces the value with `fn(object or None)`, and returns the new version.

        `fn` runs again whenever another writer was faster. An exception from it ends the call.
        """
        deadline, attempts = self._transport.deadline(timeout), 0
        while time.monotonic() < deadline:
            old = await self.get(id, mode="safe", timeout=deadline - time.monotonic())
            new = fn(old)
            body, content_type = encode_value(await new if inspect.isawaitable(new) else new)
            headers = {"content-type": content_type, **condition(None, must_not_exist=True)}
            if old is not None:
                headers = {
                    "content-type": old.content_type or content_type,
                    "nomad-expires": str(old.expires_at or 0),
                    **condition(old.version),
                }
            request = write("PUT", id, "", "safe", headers, body)
            try:
                return (await self._transport.send(request, deadline)).version
            except (PreconditionFailed, Invalid) as error:
                # The node refuses an expiry that has passed since the read.
                if isinstance(error, Invalid) and error.field not in ("ttl", "nomad-expires"):
                    raise
            attempts += 1
            await asyncio.sleep(min(backoff(attempts), deadline - time.monotonic()))
        raise Unavailable(f"other writers of {id!r:.80} were faster in all {attempts} attempts")

    @checked
    async def batch(
        self,
        operations: Iterable[BatchOperation],
        *,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> builtins.list[Result]:
        """Runs up to 1,000 independent operations. Check the `error` of each result."""
        operations = [*operations]
        is_conditional = any(isinstance(it, Operation) and has_condition(it) for it in operations)
        mode = mode or ("safe" if is_conditional else self._mode)
        request = _requests.several(operations, mode, in_batch=True)
        response = await self._send(request, timeout)
        batch: _wire.BatchResults = response.json()
        results = decode_results(operations, batch["results"], was_resent=response.was_resent)
        if any(result.error for result in results):
            # An operation may still be executed, so its key does not mark a time in the past.
            self._transport.last_keys.pop(request.id, None)
        return results

    @checked
    async def transaction(
        self, operations: Iterable[BatchOperation], *, timeout: float | None = None
    ) -> builtins.list[Result]:
        """Runs up to 64 operations, all or none. An error has the index in `operation`."""
        operations = [*operations]
        response = await self._send(_requests.several(operations, "safe", in_batch=False), timeout)
        committed: _wire.CommittedTransaction = response.json()
        return decode_results(operations, committed["results"], was_resent=False)

    @checked
    async def move(
        self,
        id: str,
        position: Point,
        *,
        patch: object = None,
        ttl: int | None = None,
        upsert: bool = False,
        detail: bytes | None = None,
        recorded_at: Time | None = None,
        mode: Mode | Literal["live"] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Changes the position. With `upsert`, a missing object is created with an empty value.

        `recorded_at` is the device's time: Unix seconds, or a `datetime` with a time zone. A newer
        position is not overwritten.
        `patch` is a JSON merge patch of the value. The position, the patch and the expiry change
        together or not at all. `report` also returns whether the move was late.
        """
        move = Move(
            id,
            position,
            patch=patch,
            ttl=ttl,
            upsert=upsert,
            detail=detail,
            recorded_at=recorded_at,
        )
        await self._move(move, mode, timeout)

    @checked
    async def report(
        self,
        id: str,
        position: Point,
        *,
        patch: object = None,
        ttl: int | None = None,
        upsert: bool = False,
        detail: bytes | None = None,
        recorded_at: Time | None = None,
        mode: Mode | Literal["live"] | None = None,
        timeout: float | None = None,
    ) -> MoveResult:
        """Like `move`, and returns whether the move was applied, or ignored as late."""
        move = Move(
            id,
            position,
            patch=patch,
            ttl=ttl,
            upsert=upsert,
            detail=detail,
            recorded_at=recorded_at,
        )
        return await self._move(move, mode, timeout)

    @checked
    async def heartbeat(
        self,
        id: str,
        *,
        patch: object = None,
        ttl: int | None = None,
        upsert: bool = False,
        recorded_at: Time | None = None,
        timeout: float | None = None,
    ) -> MoveResult:
        """Reports that the object's device is alive, which ends or postpones its silence.

        The position stays. The options are those of `move`, and the write is always safe.
        """
        suffix = with_query("/heartbeat", {"upsert": upsert or None})
        body = to_json(present({"recordedAt": to_unix_ms(recorded_at), "patch": patch}))
        request = write("POST", id, suffix, "safe", {**JSON, **expiry(ttl)}, body)
        response = await self._send(request, timeout)
        return MoveResult(ignored=response.headers.get("nomad-ignored") == "true")

    @checked
    async def list(
        self,
        prefix: str = "",
        *,
        where: str | None = None,
        order_by: str | None = None,
        no_history: bool = False,
        page_size: int = 100,
        timeout: float | None = None,
    ) -> AsyncIterator[ObjectInfo]:
        """Iterates over the objects of the whole network, by id.

        `where` is a condition on their JSON values, such as `state = 'free'`: see `bind`.
        With `order_by`, such as `score DESC`, it yields the first `page_size` in that order.
        `no_history` leaves out the segments in which history is stored.
        """
        query: dict[str, object] = {"scope": "network", "orderBy": order_by, "limit": page_size}
        query |= _filters(prefix, where) | {"noHistory": "true" if no_history else None}
        page: _wire.ObjectPage
        async for page in self._pages("/objects", query, None, None, timeout):
            for item in page["items"]:
                yield decode_info(item)

    @checked
    def nearby(
        self,
        centre: Point | str,
        radius: float | None = None,
        *,
        limit: int | None = None,
        prefix: str = "",
        where: str | None = None,
        order_by: str | None = None,
        min_z: float | None = None,
        max_z: float | None = None,
        max_age: float | None = None,
        values: bool = False,
        page_size: int = 100,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Entry]:
        """Iterates over the objects around a point or another object, nearest first."""
        query = {"radius": radius, "orderBy": order_by, **_filters(prefix, where, min_z, max_z)}
        query["maxAge"] = _duration(max_age)
        if isinstance(centre, str):
            query["around"] = centre
        else:
            point = encode_point(centre)
            query |= {"x": point["x"], "y": point["y"]}
        return self._hits("/nearby", query, None, limit, values, page_size, mode, timeout)

    @checked
    def within(
        self,
        area: Area,
        *,
        limit: int | None = None,
        prefix: str = "",
        where: str | None = None,
        order_by: str | None = None,
        min_z: float | None = None,
        max_z: float | None = None,
        max_age: float | None = None,
        values: bool = False,
        page_size: int = 100,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Entry]:
        """Iterates over the objects in an area, by id."""
        query = {"orderBy": order_by, **_filters(prefix, where, min_z, max_z)}
        query["maxAge"] = _duration(max_age)
        body = to_json(query_area(area))
        return self._hits("/within", query, body, limit, values, page_size, mode, timeout)

    @checked
    def intersects(
        self,
        area: Area | Point,
        *,
        limit: int | None = None,
        prefix: str = "",
        where: str | None = None,
        order_by: str | None = None,
        values: bool = False,
        page_size: int = 100,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Entry]:
        """Iterates over the shapes that contain a point or meet an area, by id.

        A shape is an object with the content type `application/geo+json` and a valid geometry.
        The `position` of a hit is the centre of its bounding box.
        """
        body = to_json(query_area(area if isinstance(area, Area) else Circle(area, 0)))
        query = {"orderBy": order_by, **_filters(prefix, where)}
        return self._hits("/intersects", query, body, limit, values, page_size, mode, timeout)

    @checked
    async def count(
        self,
        area: Area | None = None,
        *,
        prefix: str = "",
        where: str | None = None,
        min_z: float | None = None,
        max_z: float | None = None,
        max_age: float | None = None,
        mode: Mode | None = None,
        timeout: float | None = None,
    ) -> int:
        """Returns the number of objects in an area, or without one of those that `list` yields."""
        query = {**_filters(prefix, where, min_z, max_z), "count": True}
        query["maxAge"] = _duration(max_age)
        pages: AsyncIterator[_wire.PlacePage]
        if area is None:
            pages = self._pages("/objects", {**query, "scope": "network"}, None, None, timeout)
        else:
            body = to_json(query_area(area))
            pages = self._pages("/within", {**query, "partial": "refuse"}, body, mode, timeout)
        return sum([page.get("count") or 0 async for page in pages])

    @checked
    def watch(
        self,
        selector: Selector | None = None,
        *,
        prefix: str = "",
        where: str | None = None,
        min_z: float | None = None,
        max_z: float | None = None,
        values: bool = False,
        snapshot: bool = True,
        kinds: Iterable[str] = (),
        max_hz: float | None = None,
        rings: Iterable[tuple[float, float]] = (),
        margin: float | None = None,
        dwell: float = 0,
        resume: str | None = None,
    ) -> AsyncWatch:
        """Watches ids, an area, or else all objects with the prefix.

        `rings` are pairs of radius and rate. `resume` is the `bookmark` of an earlier watch.
        """
        if not math.isfinite(dwell or 0):
            raise Invalid(f"dwell is {dwell}, but must be a number of seconds")
        dwell_ms = round((dwell or 0) * 1000)
        options = {"snapshot": bool(snapshot), "kinds": [*(kinds or ())], "dwellMs": dwell_ms}
        rates = {"maxHz": max_hz, "rings": encode_rings(rings), "margin": margin}
        filters = {**_filters(prefix, where, min_z, max_z), "value": bool(values)}
        start = start_request(selector, filters, {**options, **rates})
        return AsyncWatch(
            self._transport, self._streams, self._hubs, start, has_values=values, resume=resume
        )

    @checked
    def view(
        self,
        selector: Selector | None = None,
        *,
        prefix: str = "",
        where: str | None = None,
        min_z: float | None = None,
        max_z: float | None = None,
        values: bool = False,
        max_hz: float | None = None,
        rings: Iterable[tuple[float, float]] = (),
        margin: float | None = None,
        dwell: float = 0,
        on_change: Callable[[Event], object] | None = None,
    ) -> AsyncView:
        """Returns a map of the objects that such a watch selects. It updates itself.

        `on_change` gets each event after the view has applied it. It must not block.
        """
        watch = self.watch(
            selector,
            prefix=prefix,
            where=where,
            min_z=min_z,
            max_z=max_z,
            values=values,
            max_hz=max_hz,
            rings=rings,
            margin=margin,
            dwell=dwell,
        )
        return AsyncView(self._transport, self._streams, watch, on_change)

    @checked
    def positions(self, *, upsert: bool = False) -> AsyncPositionStream:
        """Returns a stream for live moves. With `upsert`, they create missing objects."""
        return AsyncPositionStream(self._transport, self._streams, upsert=upsert)

    @checked
    def hold(self, id: str, *, grace: float | None = None) -> AsyncHold:
        """Keeps an existing object from expiring until `grace` after this client has gone.

        The default is 10 s. It needs the grant `hold`.
        """
        return AsyncHold(self._transport, self._streams, id, grace)

    @checked
    async def put_trigger(
        self,
        name: str,
        *,
        subjects: str,
        fences: str | None = None,
        pair_by: str | None = None,
        where: str | None = None,
        until: str | None = None,
        hours: str | None = None,
        time_zone: str | None = None,
        fields: Iterable[str] | None = None,
        kinds: Iterable[str] | None = None,
        dwell: float | None = None,
        silent: float | None = None,
        exit_buffer: float | None = None,
        retention: float | None = None,
        webhook: str | None = None,
        secret: str | None = None,
        secret_overlap: float | None = None,
        webhook_timeout: float | None = None,
        webhook_concurrency: int | None = None,
        webhook_headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Trigger:
        """Creates or changes a trigger. `subjects` and `fences` are prefixes of ids.

        With `silent`, it reports a subject that has had no new position for that many seconds, and
        needs no fences. With only `where`, it is an alert: a subject enters when its value begins
        to match, and exits when it ceases to, or else once `until` holds. `hours`, such as
        `outside Mon-Fri 06:00-19:00` in `time_zone`, confines an alert.
        The kind `report` has an event for each safe report.
        With `pair_by`, a fence applies only to the subjects that this property of the fence names.
        `fields` names the fields of a subject's value that its events carry.
        """
        rule: dict[str, object] = {
            "subjects": subjects,
            "fences": fences,
            "pairBy": pair_by,
            "until": until,
            "hours": hours,
            "timeZone": time_zone,
            "where": where,
            "fields": None if fields is None else [*fields],
            "kinds": None if kinds is None else [*kinds],
            "dwellMs": to_ms(dwell),
            "silentMs": to_ms(silent),
            "exitBuffer": exit_buffer,
            "retention": _duration(retention),
            "webhook": webhook,
            "secret": secret,
            "secretOverlap": _duration(secret_overlap),
            "webhookTimeout": _duration(webhook_timeout),
            "webhookConcurrency": webhook_concurrency,
            "webhookHeaders": None if webhook_headers is None else dict(webhook_headers),
        }
        body = to_json(present(rule))
        request = Request("PUT", trigger_path(name), Resend.UNTIL_DEADLINE, JSON, body)
        return decode_trigger((await self._send(request, timeout)).json())

    @checked
    async def delete_trigger(self, name: str, *, timeout: float | None = None) -> bool:
        """Deletes a trigger with its events, and returns whether it existed."""
        return await self._delete_rule(trigger_path(name), timeout)

    @checked
    async def put_history_rule(
        self,
        name: str,
        *,
        subjects: str,
        retention: float,
        min_interval: float | None = None,
        into: str | None = None,
        fields: Iterable[str] | None = None,
        timeout: float | None = None,
    ) -> bool:
        """Creates or changes a history rule, and returns whether all nodes record by now."""
        rule: dict[str, object] = {
            "subjects": subjects,
            "retention": _duration(retention),
            "minInterval": _duration(min_interval),
            "into": into,
        }
        if fields is not None:
            rule["fields"] = list(fields)
        request = Request("PUT", rule_path(name), Resend.UNTIL_DEADLINE, JSON, to_json(rule))
        created: _wire.HistoryRule = (await self._send(request, timeout)).json()
        return created["ready"]

    @checked
    async def delete_history_rule(self, name: str, *, timeout: float | None = None) -> bool:
        """Deletes a history rule, and returns whether it existed."""
        return await self._delete_rule(rule_path(name), timeout)

    @checked
    async def history(
        self,
        id: str,
        start: Time | None = None,
        end: Time | None = None,
        *,
        timeout: float | None = None,
    ) -> AsyncIterator[Sample]:
        """Iterates over an object's positions between two times, by default the last 24 hours."""
        query = {"id": id, "from": to_unix_ms(start, "start"), "to": to_unix_ms(end, "end")}
        while True:
            page = (await self._read(with_query("/history", query), "safe", timeout)).json()
            for sample in decode_samples(id, page):
                yield sample
            if page.get("next") is None:
                return
            query["from"] = page["next"]

    @checked
    async def position_at(
        self, id: str, at: Time, *, timeout: float | None = None
    ) -> Sample | None:
        """Returns the last position at or before a time, if it is at most 48 hours older."""
        target = with_query("/history", {"id": id, "at": to_unix_ms(at, "at")})
        samples = decode_samples(id, (await self._read(target, "safe", timeout)).json())
        return samples[0] if samples else None

    @checked
    async def partial_history(
        self,
        id: str,
        start: Time | None = None,
        end: Time | None = None,
        *,
        timeout: float | None = None,
    ) -> PartialTrack:
        """Like `history`, but leaves out the hours that cannot be read, and names them."""
        query = {"id": id, "from": to_unix_ms(start, "start"), "to": to_unix_ms(end, "end")}
        pages = []
        while True:
            target = with_query("/history", {**query, "partial": "allow"})
            page = (await self._read(target, "safe", timeout)).json()
            pages.append(page)
            if page.get("next") is None:
                return decode_partial_track(id, pages)
            query["from"] = page["next"]

    @checked
    async def partial_position_at(
        self, id: str, at: Time, *, timeout: float | None = None
    ) -> PartialTrack:
        """Like `position_at`, but skips the hours that cannot be read.

        The track has at most one sample, and its missing hours may have a later one.
        """
        target = with_query("/history", {"id": id, "at": to_unix_ms(at, "at"), "partial": "allow"})
        return decode_partial_track(id, [(await self._read(target, "safe", timeout)).json()])

    @checked
    async def trips(
        self,
        id: str | None = None,
        start: Time | None = None,
        end: Time | None = None,
        *,
        prefix: str | None = None,
        stop: float | None = None,
        stop_radius: float | None = None,
        gap: float | None = None,
        fences: str | None = None,
        max_accuracy: float | None = None,
        spike_speed: float | None = None,
        page_size: int = 1000,
        timeout: float | None = None,
    ) -> AsyncIterator[Trip]:
        """Iterates over the trips, stops and gaps of an object, or of all with a prefix.

        They come by id, and then by start. The range has at most 32 days, by default the last 24
        hours. A stop lasts at least `stop` seconds within `stop_radius`, which a plane requires.
        `gap` seconds without a sample are a gap, if the object is far away afterwards.
        The items are cut exactly at `start` and `end`, so adjacent ranges add up.
        With the prefix `fences`, each stop names those that contain it.
        """
        query = search_query(id, prefix, start, end, page_size)
        query |= {"maxAccuracy": max_accuracy, "spikeSpeed": spike_speed}
        query |= {"stopMs": to_ms(stop), "stopRadius": stop_radius, "gapMs": to_ms(gap)}
        query |= {"fences": fences}
        page: _wire.TripPage
        async for page in self._pages("/history/trips", query, None, "safe", timeout):
            for item in page["items"]:
                yield decode_trip(item)

    @checked
    async def visits(
        self,
        id: str | None = None,
        start: Time | None = None,
        end: Time | None = None,
        *,
        prefix: str | None = None,
        area: Area | None = None,
        fences: str | None = None,
        exit_buffer: float | None = None,
        max_accuracy: float | None = None,
        spike_speed: float | None = None,
        page_size: int = 1000,
        timeout: float | None = None,
    ) -> AsyncIterator[Visit]:
        """Iterates over the past visits of an object, or of all with a prefix, as `trips` does.

        Give one `area`, or in `fences` the prefix of the fences' ids. Fences count as they are now.
        """
        body = _visited_area(area, fences)
        query = search_query(id, prefix, start, end, page_size)
        query |= {"maxAccuracy": max_accuracy, "spikeSpeed": spike_speed}
        query |= {"fences": fences, "exitBuffer": exit_buffer}
        page: _wire.VisitPage
        async for page in self._pages("/history/visits", query, body, "safe", timeout):
            for item in page["items"]:
                yield decode_visit(item)

    @checked
    async def trip_totals(
        self,
        id: str | None = None,
        start: Time | None = None,
        end: Time | None = None,
        *,
        prefix: str | None = None,
        group_by: Iterable[str] | None = None,
        time_zone: str | None = None,
        stop: float | None = None,
        stop_radius: float | None = None,
        gap: float | None = None,
        max_accuracy: float | None = None,
        spike_speed: float | None = None,
        page_size: int = 1000,
        timeout: float | None = None,
    ) -> AsyncIterator[TripTotal]:
        """Iterates over the totals of `trips`, by default one for each object.

        `group_by` has some of `object`, and `day` or `month`. With either of those, the range may
        have 367 days. They are in `time_zone`, by default UTC.
        """
        query = search_query(id, prefix, start, end, page_size)
        query |= grouping_query(group_by, time_zone)
        query |= {"maxAccuracy": max_accuracy, "spikeSpeed": spike_speed}
        query |= {"stopMs": to_ms(stop), "stopRadius": stop_radius, "gapMs": to_ms(gap)}
        page: _wire.TripTotalPage
        async for page in self._pages("/history/trips/totals", query, None, "safe", timeout):
            for item in page["items"]:
                yield decode_trip_total(item)

    @checked
    async def visit_totals(
        self,
        id: str | None = None,
        start: Time | None = None,
        end: Time | None = None,
        *,
        prefix: str | None = None,
        group_by: Iterable[str] | None = None,
        time_zone: str | None = None,
        area: Area | None = None,
        fences: str | None = None,
        exit_buffer: float | None = None,
        max_accuracy: float | None = None,
        spike_speed: float | None = None,
        page_size: int = 1000,
        timeout: float | None = None,
    ) -> AsyncIterator[VisitTotal]:
        """Like `trip_totals`, for `visits`. `group_by` may also have `fence`."""
        body = _visited_area(area, fences)
        query = search_query(id, prefix, start, end, page_size)
        query |= grouping_query(group_by, time_zone)
        query |= {"maxAccuracy": max_accuracy, "spikeSpeed": spike_speed}
        query |= {"fences": fences, "exitBuffer": exit_buffer}
        page: _wire.VisitTotalPage
        async for page in self._pages("/history/visits/totals", query, body, "safe", timeout):
            for item in page["items"]:
                yield decode_visit_total(item)

    @checked
    async def erase_history(
        self,
        id: str,
        start: Time | None = None,
        end: Time | None = None,
        *,
        timeout: float | None = None,
    ) -> int:
        """Erases an object's positions between two times, by default all. Returns their number.

        After any error, a part may be erased. The call can be repeated.
        """
        query = {"id": id, "from": to_unix_ms(start, "start"), "to": to_unix_ms(end, "end")}
        count = 0
        while True:
            request = Request("DELETE", with_query("/history", query), Resend.UNTIL_DEADLINE)
            part: _wire.HistoryErasure = (await self._send(request, timeout)).json()
            count += part["erased"]
            if part["complete"]:
                return count
            query["from"] = part["next"]

    async def forget(
        self, id: str, *, rewrite: bool = True, wait: float = 60, timeout: float | None = None
    ) -> None:
        """Removes an object with its history, events, copies and lost-and-found entries.

        With `rewrite`, no node's files then have its data. What stays out of reach for `wait`
        seconds is named by an `OutcomeUnknown`. The call can be repeated.
        """
        query: dict[str, str | None] = {"id": id, "rewrite": "true" if rewrite else "false"}
        reached_at = time.monotonic()
        while True:
            request = Request("POST", with_query("/forget", query), Resend.UNTIL_DEADLINE)
            report: _wire.Forgetting = (await self._send(request, timeout)).json()
            if report["complete"]:
                return
            if not report["missing"]:
                reached_at = time.monotonic()
            if report["failures"] or time.monotonic() - reached_at > wait:
                reasons = ", ".join(report["failures"] + report["missing"])
                raise OutcomeUnknown(f"data of {id!r} may still be stored: {reasons}")
            query["cursor"] = report["next"]
            await asyncio.sleep(0.25)

    @checked
    def events(
        self,
        trigger: str,
        *,
        page_size: int = 100,
        lease: float = 30.0,
        timeout: float | None = None,
    ) -> AsyncEvents:
        """Iterates over a trigger's events without end: at least once, in order for each subject.

        An event is handled once the next one is requested, or when a `with` block around the
        iterator ends without an exception. Leaving the iterator acknowledges the handled events.
        One that takes longer than half of `lease` may be delivered to another consumer too.
        """
        consumer = Consumer(self._transport, trigger, page_size, lease, timeout)
        return AsyncEvents(consumer, self._consumers)

    async def _move(self, move: Move, mode: str | None, timeout: float | None) -> MoveResult:
        mode = mode or self._mode
        # A node executes it as a safe write, so it may be resent as one.
        if move.patch is not None and mode == "fast":
            mode = "safe"
        suffix = with_query("/position", {"upsert": move.upsert or None})
        headers = {**JSON, **expiry(move.ttl)}
        request = write("PUT", move.id, suffix, mode, headers, to_json(move_body(move)))
        response = await self._send(request, timeout, move)
        return MoveResult(ignored=response.headers.get("nomad-ignored") == "true")

    async def _delete_rule(self, path: str, timeout: float | None) -> bool:
        try:
            await self._send(Request("DELETE", path, Resend.UNTIL_DEADLINE), timeout)
        except NotFound:
            return False
        return True

    async def _send(
        self, request: Request, timeout: float | None, operation: BatchOperation | None = None
    ) -> Response:
        return await self._transport.send(request, self._transport.deadline(timeout), operation)

    async def _read(
        self,
        target: str,
        mode: Mode | None,
        timeout: float | None,
        body: bytes | None = None,
        subject: Subject = None,
    ) -> Response:
        method, headers = ("GET", {}) if body is None else ("POST", JSON)
        headers = {**headers, "nomad-mode": mode or self._mode}
        request = Request(method, target, Resend.READ, headers, body, subject=subject)
        return await self._send(request, timeout)

    async def _pages(
        self,
        path: str,
        query: Mapping[str, object],
        body: bytes | None,
        mode: Mode | None,
        timeout: float | None,
    ) -> AsyncIterator[Any]:
        cursor, point = None, point_of(json.loads(body) if body else query)
        while True:
            target = with_query(path, {**query, "cursor": cursor})
            page = (await self._read(target, mode, timeout, body, point)).json()
            for warning in page.get("warnings", ()) if cursor is None else ():
                LOGGER.warning("%s", warning)
            if query.get("orderBy") and not page["complete"]:
                raise Invalid(
                    "the node ran out of time before it had examined all objects for order_by; "
                    "narrow the prefix or the area"
                )
            yield page
            if (cursor := page.get("next")) is None:
                return

    async def _hits(
        self,
        path: str,
        query: Mapping[str, object],
        body: bytes | None,
        limit: int | None,
        values: bool,
        page_size: int,
        mode: Mode | None,
        timeout: float | None,
    ) -> AsyncIterator[Entry]:
        if limit == 0:
            return
        size = page_size if limit is None else min(limit, page_size)
        if query.get("orderBy"):
            size = limit or page_size
        query = {**query, "limit": size, "value": values or None, "partial": "refuse"}
        numbers = itertools.count(1)
        page: _wire.PlacePage
        async for page in self._pages(path, query, body, mode, timeout):
            for item in page["items"]:
                yield decode_hit(item, values)
                if next(numbers) == limit:
                    return
