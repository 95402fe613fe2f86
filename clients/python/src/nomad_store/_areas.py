"""The areas of queries and watches."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from . import _wire
from ._errors import Invalid
from ._model import Point, encode_point


@dataclass(frozen=True)
class Box:
    """On Earth: west, south, east, north. West above east crosses the antimeridian."""

    min_x: float
    min_y: float
    max_x: float
    max_y: float


@dataclass(frozen=True)
class Circle:
    centre: Point
    radius: float


@dataclass(frozen=True)
class Polygon:
    corners: Sequence[Point]


@dataclass(frozen=True)
class GeoJson:
    """A parsed GeoJSON geometry, Feature or FeatureCollection of polygons.

    A Feature with the property `radius` may have points and lines.
    """

    shape: Mapping[str, Any]


@dataclass(frozen=True)
class Fence:
    """The GeoJSON shape that is the value of this object. A watch follows its changes."""

    id: str


@dataclass(frozen=True)
class Around:
    """A circle that follows an object, without that object. For watches and views."""

    id: str
    radius: float


Area: TypeAlias = Box | Circle | Polygon | GeoJson | Fence


def query_area(area: Area) -> _wire.AskedArea:
    match area:
        case Box(min_x, min_y, max_x, max_y):
            return {"bbox": [min_x, min_y, max_x, max_y]}
        case Circle(centre, radius):
            point = encode_point(centre)
            return {"circle": {"x": point["x"], "y": point["y"], "radius": radius}}
        case Polygon(corners):
            return {"polygon": [[point["x"], point["y"]] for point in map(encode_point, corners)]}
        case GeoJson(shape):
            return {"geojson": dict(shape)}
        case Fence(id):
            return {"geofence": id}
    raise Invalid(f"{area!r:.80} is not a Box, Circle, Polygon, GeoJson or Fence")


def point_of(query: Mapping[str, Any]) -> tuple[float, float] | None:
    """Returns a point of a query's origin or encoded area, if one is at hand."""
    match query:
        case {"x": x, "y": y} | {"circle": {"x": x, "y": y}}:
            return x, y
        case {"bbox": [x, y, *_]} | {"polygon": [[x, y], *_]}:
            return x, y
    return None


def watch_area(area: Area | Around) -> Mapping[str, object]:
    match area:
        case Box(min_x, min_y, max_x, max_y):
            return {"box": {"minX": min_x, "minY": min_y, "maxX": max_x, "maxY": max_y}}
        case Polygon(corners):
            points = map(encode_point, corners)
            return {"polygon": {"corners": [{"x": it["x"], "y": it["y"]} for it in points]}}
        case Around(id, radius):
            return {"around": {"objectId": id, "radius": radius}}
    return query_area(area)
