"""What calls take and return, and its conversion from and to the wire types."""

import base64
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypeAlias, TypeVar

from . import _wire
from ._errors import Invalid

T = TypeVar("T")

DETAIL_BYTES_MAX = 64

Mode: TypeAlias = Literal["safe", "fast"]
Value: TypeAlias = bytes | str | int | float | Mapping[str, Any] | Sequence[Any]
"""Bytes, text, or anything else that has a JSON form."""


@dataclass(frozen=True, slots=True)
class Position:
    """On Earth, `x` is the longitude and `y` the latitude."""

    x: float
    y: float
    z: float | None = None

    @classmethod
    def earth(cls, *, lon: float, lat: float, z: float | None = None) -> "Position":
        return cls(lon, lat, z)

    @property
    def lon(self) -> float:
        return self.x

    @property
    def lat(self) -> float:
        return self.y


Point: TypeAlias = Position | Sequence[float]
"""A position, or `(x, y)` or `(x, y, z)`."""


class _Decodable:
    __slots__ = ()
    value: bytes | None

    @property
    def text(self) -> str:
        """The value as UTF-8."""
        if self.value is None:
            raise Invalid("there is no value; pass values=True, and get those above 16 KiB")
        return self.value.decode()

    @property
    def json(self) -> Any:
        """The value as JSON, parsed anew on each access."""
        return json.loads(self.text)


@dataclass(frozen=True, slots=True)
class Object(_Decodable):
    id: str
    value: bytes
    version: str
    content_type: str | None
    expires_at: int | None
    """Unix seconds."""
    position: Position | None
    detail: bytes | None = None
    """The payload of the position."""
    position_time: float | None = field(default=None, compare=False)
    """When the position was recorded, or else when a node took it, in Unix seconds."""
    position_live: bool = field(default=False, compare=False)
    """Whether a live move has set the position, which may then be in memory only."""


@dataclass(frozen=True, slots=True)
class ObjectInfo:
    """An object in a listing."""

    id: str
    version: str
    size: int
    content_type: str | None
    expires_at: int | None
    sort_key: float | str | None = None
    """With `order_by`: the value by which the object is sorted."""


@dataclass(frozen=True, slots=True)
class Entry(_Decodable):
    """A hit of a query, or an object in a view."""

    id: str
    version: str
    position: Position | None
    distance: float | None
    value: bytes | None
    detail: bytes | None = None
    """In a view: the payload of the position."""
    sort_key: float | str | None = None
    """With `order_by`: the value by which the object is sorted."""
    position_time: float | None = field(default=None, compare=False)
    """When the position was recorded, or else when a node took it, in Unix seconds."""
    position_live: bool = field(default=False, compare=False)
    """In a hit: whether a live move has set the position, which may then be in memory only."""


@dataclass(frozen=True, slots=True)
class Event(_Decodable):
    """An event of a watch. Those that are about no object have the id ""."""

    kind: str
    id: str = ""
    version: str | None = None
    position: Position | None = None
    distance: float | None = None
    value: bytes | None = None
    cause: str | None = None
    missing: tuple[str, ...] = ()
    detail: bytes | None = None
    """The payload of the position."""
    position_time: float | None = field(default=None, compare=False)
    """When the position was recorded, or else when a node took it, in Unix seconds."""


@dataclass(frozen=True, slots=True)
class MoveResult:
    ignored: bool
    """Whether the move was late: the object has a newer position, and nothing has changed."""


@dataclass(frozen=True, slots=True)
class RefusedMove:
    id: str
    code: str
    message: str
    position: Position | None = None
    """For the code `TOO_FAR`, the position that the object has."""


def present(members: Mapping[str, T | None]) -> dict[str, T]:
    return {name: value for name, value in members.items() if value is not None}


def to_json(document: object) -> bytes:
    try:
        text = json.dumps(document, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
        return text.encode()
    except (TypeError, ValueError) as error:
        raise Invalid(f"an argument has no JSON form: {error}") from None


def to_utf8(text: str) -> bytes:
    try:
        return text.encode()
    except (AttributeError, UnicodeError):
        raise Invalid(f"{text!r:.80} is not Unicode text") from None


def to_ms(seconds: float | None) -> int | None:
    try:
        return None if seconds is None else round(seconds * 1000)
    except (ValueError, OverflowError):
        raise Invalid(f"{seconds} is not a number of seconds") from None


Time: TypeAlias = float | datetime
"""Unix seconds, or a `datetime` with a time zone."""


def to_unix_ms(at: Time | None, name: str = "recorded_at") -> int | None:
    if not isinstance(at, datetime):
        return to_ms(at)
    if at.utcoffset() is None:
        raise Invalid(f"{name} is {at}, which has no time zone; give it one, such as UTC")
    return to_ms(at.timestamp())


def encode_value(value: Value) -> tuple[bytes, str]:
    """Returns the bytes and their default content type."""
    if value is None:
        raise Invalid("the value is None; give bytes, text or JSON, or delete the object")
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value), "application/octet-stream"
    if isinstance(value, str):
        return to_utf8(value), "text/plain; charset=utf-8"
    return to_json(value), "application/json"


def encode_point(point: Point) -> _wire.Point:
    given: Any = point
    if isinstance(point, Position):
        given = (point.x, point.y) if point.z is None else (point.x, point.y, point.z)
    try:
        is_valid = len(given) in (2, 3) and all(map(math.isfinite, given))
    except TypeError:
        is_valid = False
    if not is_valid:
        raise Invalid(f"the position {point!r:.80} is not 2 or 3 finite numbers")
    x, y, *z = map(float, given)
    return {"x": x, "y": y, "z": z[0]} if z else {"x": x, "y": y}


def encode_detail(detail: bytes | None) -> str | None:
    if detail is None:
        return None
    if not isinstance(detail, bytes | bytearray) or len(detail) > DETAIL_BYTES_MAX:
        raise Invalid(f"the detail {detail!r:.80} is not at most {DETAIL_BYTES_MAX} bytes")
    return base64.b64encode(detail).decode()


def decode_detail(text: str | None) -> bytes | None:
    return base64.b64decode(text) if text else None


def decode_time(unix_ms: int | str | None) -> float | None:
    return int(unix_ms) / 1000 if unix_ms else None


def decode_point(point: _wire.Point | None) -> Position | None:
    return None if point is None else Position(point["x"], point["y"], point.get("z"))


def decode_object(item: _wire.GameObject) -> Object:
    value, position = base64.b64decode(item["value"]), decode_point(item.get("position"))
    content_type, expires_at = item.get("contentType"), item["ttl"] or None
    detail = decode_detail(item.get("positionDetail"))
    id, version = item["id"], item["version"]
    time, is_live = decode_time(item.get("positionTime")), bool(item.get("positionLive"))
    return Object(id, value, version, content_type, expires_at, position, detail, time, is_live)


def decode_info(item: _wire.ObjectItem) -> ObjectInfo:
    content_type, expires_at = item.get("contentType"), item["ttl"] or None
    key = item.get("sortKey")
    return ObjectInfo(item["id"], item["version"], item["size"], content_type, expires_at, key)


def decode_hit(item: _wire.PlaceItem, has_value: bool) -> Entry:
    value = base64.b64decode(item.get("value") or "") if has_value else None
    return Entry(
        item["id"],
        item["version"],
        decode_point(item["position"]),
        item.get("distance"),
        value,
        sort_key=item.get("sortKey"),
        position_time=decode_time(item.get("positionTime")),
        position_live=bool(item.get("positionLive")),
    )


def decode_event(event: _wire.WatchEvent, has_values: bool) -> Event:
    state = event.get("object") or _wire.WatchedObject()
    has_value = (
        has_values and event["kind"] in ("put", "enter", "inside") and not event.get("valueOmitted")
    )
    return Event(
        event["kind"],
        event.get("id", ""),
        state.get("version"),
        decode_point(state.get("position")),
        event.get("distance"),
        base64.b64decode(state.get("value") or "") if has_value else None,
        event.get("cause"),
        tuple(event.get("missing", ())),
        decode_detail(state.get("positionDetail")),
        decode_time(state.get("positionTime")),
    )
