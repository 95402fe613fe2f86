"""The data and the requests of the rows. All are the same in each run, apart from the times."""

import itertools
import json
import math
import random
import time
from base64 import b64encode
from collections.abc import Iterable, Iterator

from fleet import WORLD, Node, Point, check, until
from interfaces import Json, Request

Requests = Iterator[Request]

JSON_BODY = {"content-type": "application/json"}
# Earth: the city of `cargo bench --bench report`, with a fence in the middle of each cell. Lengths are in degrees.
SOUTH_WEST, COLUMNS, ROWS, CELL = (13.2, 52.4), 40, 25, 0.01
STEP_LENGTH = 0.00125
REPORT_INTERVAL_S = 10
# The number of waiting positions at which a node flushes them to a segment.
FLUSH_LEN = 32
# The plane.
POINTS, ZONE_COLUMNS = 20_000, 40
# So few that none comes to rest under callgrind, which would persist it.
LIVE_OBJECTS = 64
KEYS = 64


def post(node: Node, path: str, body: object) -> None:
    """Sends a batch until each of its operations has succeeded."""

    def has_succeeded() -> bool:
        response = node.request("POST", path, json.dumps(body).encode(), content_type="application/json")
        check(response.status in (0, 200, 503, 504), f"{path}: {response}")
        return response.status == 200 and not any(it.get("code") for it in response.json()["results"])

    until(f"POST {path} succeeds", 120, has_succeeded)


def put_all(node: Node, objects: Iterable[Json]) -> None:
    puts = ({"put": it} for it in objects)
    while batch := list(itertools.islice(puts, 250)):
        post(node, "batch", {"operations": batch})


def put_rule(node: Node, path: str, rule: Json) -> None:
    def is_ready() -> bool:
        response = node.request("PUT", path, json.dumps(rule).encode(), content_type="application/json")
        return 200 <= response.status < 300 and bool(json.loads(response.body)["ready"])

    until(f"{path} is ready", 120, is_ready)


def on_circle(centre: Point, radius: float, angle: float) -> Point:
    return round(centre[0] + radius * math.cos(angle), 6), round(centre[1] + radius * math.sin(angle), 6)


def polygon(name: str, centre: Point, radius: float) -> Json:
    ring = [on_circle(centre, radius, math.tau * (corner % 16 + 0.5) / 16) for corner in range(17)]
    value = json.dumps({"type": "Polygon", "coordinates": [ring]}).encode()
    return {"id": name, "value": b64encode(value).decode(), "contentType": "application/geo+json"}


def in_city(east: float, north: float) -> Point:
    return SOUTH_WEST[0] + east * CELL * COLUMNS, SOUTH_WEST[1] + north * CELL * ROWS


class Vehicle:
    """Drives in a circle, in the given third of the city or anywhere."""

    def __init__(self, number: int, third: int | None = None) -> None:
        rng = random.Random(number)
        east = rng.random() if third is None else (third + rng.uniform(0.2, 0.8)) / 3
        self.number, self.steps = number, 0
        self.centre, self.radius = in_city(east, rng.random()), rng.uniform(0.005, 0.015)
        # Segments end at full hours, so that their lengths are the same in each run.
        self.start_s = int(time.time()) // 3600 * 3600 - 2 * 86_400 + rng.randrange(3600)

    def advance(self) -> Json:
        step, self.steps = self.steps, self.steps + 1
        angle = self.number + step * STEP_LENGTH / self.radius
        lon, lat = on_circle(self.centre, self.radius, angle)
        return {
            "lat": lat,
            "lon": lon,
            "timestamp": self.start_s + step * REPORT_INTERVAL_S,
            "speed": (90 + (self.number + 7 * step) % 40) / 10,
            "bearing": 359 - int(math.degrees(angle)) % 360,
            "accuracy": 3 + (self.number + step // 3) % 12,
            "batt": 100 - (self.number + step // 20) % 90,
        }

    def report(self) -> Request:
        query = "&".join(f"{name}={value}" for name, value in self.advance().items())
        return Request("GET", f"trackers/osmand?id={self.number}&{query}&speedUnit=mps")

    def move(self) -> Json:
        it = self.advance()
        patch = {"speed": it["speed"], "heading": it["bearing"], "accuracy": it["accuracy"], "battery": it["batt"]}
        moved = {"id": f"device:{self.number}", "x": it["lon"], "y": it["lat"]}
        return moved | {"recordedAt": it["timestamp"] * 1000, "patch": patch}

    def upload(self, reports: int) -> Request:
        """Returns the buffered reports of Overland."""

        def feature(it: Json) -> Json:
            when = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(it["timestamp"]))
            properties = {"timestamp": when, "speed": it["speed"], "course": it["bearing"], "horizontal_accuracy": it["accuracy"]}
            point = {"type": "Point", "coordinates": [it["lon"], it["lat"]]}
            return {"type": "Feature", "geometry": point, "properties": properties}

        body = json.dumps({"locations": [feature(self.advance()) for _ in range(reports)]})
        return Request("POST", f"trackers/osmand?id={self.number}", body.encode(), JSON_BODY)


def load_city(node: Node) -> None:
    cells = itertools.product(range(COLUMNS), range(ROWS))
    centres = (in_city((column + 0.5) / COLUMNS, (row + 0.5) / ROWS) for column, row in cells)
    put_all(node, (polygon(f"fence:{number}", centre, 0.001) for number, centre in enumerate(centres)))
    put_rule(node, "history/rules/fleet", {"subjects": "device:", "retention": "30d", "fields": ["speed", "heading", "accuracy"]})
    put_rule(node, "triggers/visits", {"subjects": "device:", "fences": "fence:"})


def load_tracks(node: Node, vehicles: list[Vehicle]) -> None:
    """Gives each vehicle a segment, and 0 to 31 waiting positions, so that flushes run at their steady rate."""
    for vehicle in vehicles:
        for moves in (FLUSH_LEN, vehicle.number % FLUSH_LEN):
            if moves > 0:
                post(node, "positions?upsert=true", [vehicle.move() for _ in range(moves)])


def consume_events(node: Node) -> int:
    """Takes and acknowledges the events that are ready, and returns their number."""
    ids = [event["id"] for event in node.request("GET", "triggers/visits/events?limit=1000").json()["events"]]
    if ids:
        body = json.dumps({"ids": ids}).encode()
        response = node.request("POST", "triggers/visits/acks", body, content_type="application/json")
        check(200 <= response.status < 300, f"the acknowledgement: {response}")
    return len(ids)


def history_reads(vehicles: list[Vehicle]) -> Requests:
    for it in itertools.cycle(vehicles):
        start_ms = it.start_s * 1000
        end_ms = start_ms + (FLUSH_LEN - 1) * REPORT_INTERVAL_S * 1000
        yield Request("GET", f"history?id=device:{it.number}&from={start_ms}&to={end_ms}", items=FLUSH_LEN)


def visit_searches(vehicles: list[Vehicle]) -> Requests:
    """Asks who was within 100 m of a point of each vehicle's circle."""
    start_ms = min(it.start_s for it in vehicles) * 1000
    for it in itertools.cycle(vehicles):
        x, y = on_circle(it.centre, it.radius, it.number)
        bbox = f"{x - 0.0015},{y - 0.001},{x + 0.0015},{y + 0.001}"
        yield Request("GET", f"history/visits?prefix=device:&from={start_ms}&to={start_ms + 86_000_000}&bbox={bbox}")


def keys(size: int) -> Iterator[str]:
    return (f"key:{size}:{number}" for number in itertools.cycle(range(KEYS)))


def load_keys(node: Node, size: int) -> None:
    for key in itertools.islice(keys(size), KEYS):
        put_all(node, [{"id": key, "value": b64encode(bytes(size)).decode()}])


def updates(size: int) -> Requests:
    rng = random.Random(size)
    for key in keys(size):
        value = rng.randbytes(size)
        message = {"object": {"id": key, "value": value}}
        yield Request("PUT", f"objects/{key}", value, {}, "update", message, {"operation": {"put": message}}, "safe")


def gets(size: int) -> Requests:
    for key in keys(size):
        message = {"id": key}
        yield Request("GET", f"objects/{key}", None, {}, "get", message, {"operation": {"get": message}}, "safe")


def transactions(puts: int) -> Requests:
    names, value = keys(100), bytes(100)
    while True:
        ids = list(itertools.islice(names, puts))
        body = json.dumps({"operations": [{"put": {"id": it, "value": b64encode(value).decode()}} for it in ids]})
        message = {"operations": [{"put": {"object": {"id": it, "value": value}}} for it in ids]}
        yield Request("POST", "transaction", body.encode(), JSON_BODY, call="transaction", message=message)


def random_point(rng: random.Random) -> Point:
    return round(rng.uniform(0, WORLD), 6), round(rng.uniform(0, WORLD), 6)


def first_position(number: int) -> Point:
    return random_point(random.Random(number))


def zone_centre(number: int) -> Point:
    return (number % ZONE_COLUMNS + 0.5) * WORLD / ZONE_COLUMNS, (number // ZONE_COLUMNS + 0.5) * WORLD / ZONE_COLUMNS


def load_plane(node: Node) -> None:
    value = b64encode(bytes(100)).decode()
    positions = map(first_position, range(POINTS))
    put_all(node, ({"id": f"point:{n}", "value": value, "position": {"x": x, "y": y}} for n, (x, y) in enumerate(positions)))
    put_all(node, (polygon(f"zone:{n}", zone_centre(n), 0.1) for n in range(ZONE_COLUMNS**2)))


def moves(numbers: range, mode: str) -> Requests:
    """Moves each point by about the distance to its nearest neighbour."""
    rng = random.Random(1)
    for number in itertools.cycle(numbers):
        x, y = (min(max(it, 0), WORLD) for it in on_circle(first_position(number), 0.02, rng.uniform(0, math.tau)))
        name, position = f"point:{number}", {"x": x, "y": y}
        message = {"id": name, "position": position}
        body = json.dumps(position).encode()
        yield Request("PUT", f"objects/{name}/position", body, JSON_BODY, "SetPosition", message, {"move": message}, mode)


def nearest(limit: int) -> Requests:
    rng = random.Random(2)
    while True:
        x, y = random_point(rng)
        message = {"x": x, "y": y, "limit": limit}
        path = f"nearby?x={x}&y={y}&limit={limit}"
        yield Request("GET", path, call="Nearby", message=message, pipelined={"nearby": message}, items=limit)


def polygons_at_points() -> Requests:
    """Every second point is in a polygon. The others are in the corner of its bounding rectangle."""
    rng = random.Random(3)
    for items in itertools.cycle((1, 0)):
        x, y = on_circle(zone_centre(rng.randrange(ZONE_COLUMNS**2)), 0.05 if items else 0.12, math.tau / 8)
        message = {"area": {"circle": {"x": x, "y": y}}, "filter": {"prefix": "zone:"}}
        path = f"intersects?x={x}&y={y}&prefix=zone:"
        yield Request("GET", path, call="Intersects", message=message, pipelined={"intersects": message}, items=items)
