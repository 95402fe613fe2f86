"""The totals of trips and of visits."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from . import _wire
from ._history_search import FieldSummary, decode_fields


@dataclass(frozen=True, slots=True)
class TripTotal:
    """The sums of trips, stops and gaps. Times are seconds; on Earth, lengths are metres."""

    id: str | None
    """The object's id, in totals by object."""
    period: str | None
    """Such as `2026-05-17` or `2026-05`, in totals by day or by month."""
    objects: int
    distance: float
    """That of all items, gaps included."""
    straight_distance: float
    max_speed: float
    trips: int
    """Those that begin in the period, as with `stops` and `gaps`."""
    trip_time: float
    stops: int
    stop_time: float
    gaps: int
    gap_time: float
    fields: dict[str, FieldSummary] = field(hash=False)


@dataclass(frozen=True, slots=True)
class VisitTotal:
    """The sums of visits. One that spans several periods counts in each, as one that is cut."""

    id: str | None
    """The object's id, in totals by object."""
    fence: str | None
    """The fence's id, in totals by fence."""
    period: str | None
    """Such as `2026-05-17` or `2026-05`, in totals by day or by month."""
    objects: int
    visits: int
    duration: float
    """In seconds, as is `longest`."""
    longest: float
    cut: int
    """The number of visits that may have been longer."""
    distance: float
    """How far the objects have moved during the visits."""


def grouping_query(group_by: Iterable[str] | None, time_zone: str | None) -> dict[str, object]:
    return {"by": None if group_by is None else ",".join(group_by), "timeZone": time_zone}


def decode_trip_total(item: _wire.TripTotal) -> TripTotal:
    return TripTotal(
        id=item.get("id"),
        period=item.get("day") or item.get("month"),
        objects=item["objects"],
        distance=item["distance"],
        straight_distance=item["straightDistance"],
        max_speed=item["maxSpeed"],
        trips=item["trips"],
        trip_time=item["tripMs"] / 1000,
        stops=item["stops"],
        stop_time=item["stopMs"] / 1000,
        gaps=item["gaps"],
        gap_time=item["gapMs"] / 1000,
        fields=decode_fields(item["fields"]),
    )


def decode_visit_total(item: _wire.VisitTotal) -> VisitTotal:
    return VisitTotal(
        id=item.get("id"),
        fence=item.get("fence"),
        period=item.get("day") or item.get("month"),
        objects=item["objects"],
        visits=item["visits"],
        duration=item["durationMs"] / 1000,
        longest=item["longestMs"] / 1000,
        cut=item["cut"],
        distance=item["distance"],
    )
