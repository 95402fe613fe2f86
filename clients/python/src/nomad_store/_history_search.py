"""Searches in the history: trips and visits."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from . import _wire
from ._errors import Invalid
from ._model import Position, Time, to_unix_ms


@dataclass(frozen=True, slots=True)
class FieldSummary:
    """What a recorded field has been during a part of a track, or in a total. Times are seconds."""

    first: float | bool | str | None
    """The value at the start, or else the first one afterwards; None for several objects."""
    last: float | bool | str | None
    true_time: float
    false_time: float
    stop_true_time: float
    """In a total, the part of `true_time` in stops. For `ignition`, that is the time of idling."""


@dataclass(frozen=True, slots=True)
class Trip:
    """A part of an object's track. Times are Unix seconds; on Earth, lengths are metres."""

    id: str
    """The object's id."""
    kind: str
    """`trip`, `stop`, or `gap` if the object has long been silent and was far away afterwards."""
    start: float
    end: float
    first: Position
    """A stop has its centre as both `first` and `last`."""
    last: Position
    distance: float
    """The length of a trip, 0 for a stop, and the straight line for a gap."""
    max_speed: float
    """A trip's highest speed over ten seconds or more, per second; else 0."""
    straight_distance: float
    """The part of `distance` across silences of five minutes, or of a shorter `stop`."""
    cut_at_start: bool
    """Whether it began before the range."""
    cut_at_end: bool
    """Whether it continues after the range."""
    fields: dict[str, FieldSummary] = field(default_factory=dict, hash=False)
    """The recorded fields that the object has reported."""
    fences: tuple[str, ...] = ()
    """The first 16 of the search's `fences` that contain a stop."""
    fences_truncated: bool = False


@dataclass(frozen=True, slots=True)
class Visit:
    """An object's stay in an area. Times are Unix seconds."""

    id: str
    """The object's id."""
    fence: str | None
    """None for an area that is no fence."""
    start: float
    """When the object entered, or where the visit is cut."""
    end: float
    """When it left, or where the visit is cut."""
    cut_at_start: bool
    """Whether it may have begun earlier: the range, the track's start or a gap cuts it."""
    cut_at_end: bool
    """Whether it may have lasted longer: the range, the track's end or a gap cuts it."""
    distance: float = 0.0
    """How far the object has moved between the start and the end."""


def search_query(
    id: str | None, prefix: str | None, start: Time | None, end: Time | None, page_size: int
) -> dict[str, object]:
    if (id is None) == (prefix is None):
        raise Invalid("give exactly one of id and prefix")
    times = {"from": to_unix_ms(start, "start"), "to": to_unix_ms(end, "end")}
    return {"id": id, "prefix": prefix, **times, "limit": page_size}


def decode_fields(fields: Mapping[str, _wire.FieldSummary]) -> dict[str, FieldSummary]:
    return {
        name: FieldSummary(
            first=it.get("first"),
            last=it.get("last"),
            true_time=(it.get("trueMs") or 0) / 1000,
            false_time=(it.get("falseMs") or 0) / 1000,
            stop_true_time=(it.get("stopTrueMs") or 0) / 1000,
        )
        for name, it in fields.items()
    }


def decode_trip(item: _wire.Trip) -> Trip:
    return Trip(
        id=item["id"],
        kind=item["kind"],
        start=item["start"] / 1000,
        end=item["end"] / 1000,
        first=Position(item["first"]["x"], item["first"]["y"]),
        last=Position(item["last"]["x"], item["last"]["y"]),
        distance=item["distance"],
        max_speed=item["maxSpeed"],
        straight_distance=item.get("straightDistance", 0.0),
        cut_at_start=item.get("cutAtStart", False),
        cut_at_end=item.get("cutAtEnd", False),
        fields=decode_fields(item.get("fields") or {}),
        fences=tuple(item.get("fences") or ()),
        fences_truncated=item.get("fencesTruncated") or False,
    )


def decode_visit(item: _wire.Visit) -> Visit:
    return Visit(
        id=item["id"],
        fence=item.get("fence"),
        start=item["start"] / 1000,
        end=item["end"] / 1000,
        cut_at_start=item["cutAtStart"],
        cut_at_end=item["cutAtEnd"],
        distance=item.get("distance", 0.0),
    )
