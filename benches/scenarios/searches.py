#!/usr/bin/env python3
"""Trips and visits beside PostGIS, and paired fences under load, on networks of node processes."""

import argparse
import json
import math
import random
import threading
import time
from base64 import b64encode
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from fleet import Fleet, Point, check, fleet, grid, until
from history import DAY_MS, RULE, create, now_ms, show
from postgres import Postgres, postgres
from triggers import BATCH, Json, Sites, report, send

VEHICLES = 1_000
# A vehicle's day: a position every 30 s, from about 8:00.
DAY_LEN = 1_000
INTERVAL_MS = 30_000
# The city, in degrees: 20 km by 20 km.
WEST, SOUTH, WIDTH, HEIGHT = 13.25, 52.42, 0.295, 0.18
# The side of the areas of "who was here", as a fraction of the city's: 200 m.
AREA_SIDE = 0.01
AREAS = 20
HOUR_MS = 3_600_000
# The stores compact what a load has written.
SETTLING_S = 20
EARTH = {"NODE_WORLD_KIND": "earth"}


@dataclass(frozen=True)
class Sample:
    # From the start of the day.
    offset_ms: int
    # Longitude and latitude as text.
    x: str
    y: str


@dataclass(frozen=True)
class Box:
    west: float
    south: float
    east: float
    north: float


def day_of(vehicle: int) -> list[Sample]:
    """A van drives at 8 m/s to customers up to 4 km away, and stops at each for 6 to 15 minutes."""
    rng = random.Random(vehicle)
    x, y = rng.random(), rng.random()
    points: list[Point] = []
    while len(points) < DAY_LEN:
        points += [(x, y)] * rng.randrange(12, 30)
        to_x, to_y = (min(max(it + rng.uniform(-0.2, 0.2), 0), 1) for it in (x, y))
        steps = math.ceil(math.hypot(to_x - x, to_y - y) / 0.012)
        points += [(x + (to_x - x) * it / steps, y + (to_y - y) * it / steps) for it in range(1, steps)]
        x, y = to_x, to_y
    start_ms = 8 * HOUR_MS + rng.randrange(INTERVAL_MS)
    return [
        Sample(
            start_ms + index * INTERVAL_MS,
            f"{WEST + WIDTH * (x + rng.gauss(0, 0.0002)):.6f}",
            f"{SOUTH + HEIGHT * (y + rng.gauss(0, 0.0002)):.6f}",
        )
        for index, (x, y) in enumerate(points[:DAY_LEN])
    ]


def fill_network(network: Fleet, tracks: list[list[Sample]], starts_ms: list[int]) -> None:
    def upload(vehicle: int) -> None:
        rest = [f',"x":{it.x},"y":{it.y}}}' for it in tracks[vehicle]]
        node = network.nodes[vehicle % len(network.nodes)]
        for start_ms in starts_ms:
            times = [start_ms + it.offset_ms for it in tracks[vehicle]]
            items = ",".join(f'{{"time":{at}{text}' for at, text in zip(times, rest, strict=True))
            path = f"history?id=vehicle:{vehicle}&from={times[0]}&to={times[-1]}"
            node.request("PUT", path, f'{{"items":[{items}]}}'.encode()).json()

    network.add_groups([(WEST, SOUTH)])
    create(network, RULE, retention="30d")
    send(network, [report(it, (WEST, SOUTH), recordedAt=starts_ms[-1] + DAY_MS) for it in range(VEHICLES)])
    network.map(upload, range(VEHICLES))


def fill_database(database: Postgres, tracks: list[list[Sample]], starts_ms: list[int]) -> None:
    """A partition for each day, in the order of vehicle and time, with a spatial and a covering index."""
    database.execute(
        "CREATE EXTENSION postgis; SET maintenance_work_mem = '512MB'; SET work_mem = '256MB'; SET random_page_cost = 1.1;"
        "CREATE TEMP TABLE day (id text, offset_ms int8, x float8, y float8);"
        "CREATE TABLE positions (id text, time int8, geom geometry(Point, 4326)) PARTITION BY RANGE (time)"
    )
    rows = (f"vehicle:{n}\t{it.offset_ms}\t{it.x}\t{it.y}\n" for n, track in enumerate(tracks) for it in track)
    database.execute("COPY day FROM STDIN", "".join(rows))
    for start_ms in starts_ms:
        database.execute(
            f"CREATE UNLOGGED TABLE day_{start_ms} PARTITION OF positions FOR VALUES FROM ({start_ms}) TO ({start_ms + DAY_MS});"
            f"INSERT INTO day_{start_ms} SELECT id, {start_ms} + offset_ms, ST_Point(x, y, 4326) FROM day"
        )
    database.execute("CREATE INDEX ON positions (id, time) INCLUDE (geom); CREATE INDEX ON positions USING gist (geom)")
    database.execute("VACUUM (FREEZE, ANALYZE) positions")
    area = "ST_MakeEnvelope($3, $4, $5, $6, 4326)"
    in_day = "time BETWEEN $1 AND $2"
    database.execute(
        "PREPARE distances (int8, int8) AS SELECT id, ST_Length(ST_MakeLine(geom ORDER BY time)::geography, false)"
        f" FROM positions WHERE {in_day} GROUP BY id;"
        "PREPARE ids (int8, int8, float8, float8, float8, float8) AS SELECT id, min(time), max(time)"
        f" FROM positions WHERE {in_day} AND ST_Intersects(geom, {area}) GROUP BY id;"
        # A visit ends with the vehicle's next position outside.
        "PREPARE visits (int8, int8, float8, float8, float8, float8) AS SELECT id, min(time), exit FROM"
        " (SELECT id, time, (SELECT time FROM positions later WHERE later.id = inside.id AND time > inside.time"
        f" AND {in_day} AND NOT ST_Intersects(geom, {area}) ORDER BY time LIMIT 1) AS exit"
        f" FROM positions inside WHERE {in_day} AND ST_Intersects(geom, {area})) hits GROUP BY id, exit"
    )


def pages(network: Fleet, path: str) -> Iterator[bytes]:
    """Yields the pages of a search without decoding their items, like the connection to PostgreSQL."""
    cursor = None
    while True:
        response = network.nodes[0].request("GET", path + (f"&cursor={cursor}" if cursor else ""))
        check(response.status == 200, str(response))
        yield response.body
        cursor = json.loads(b"{" + response.body[response.body.rindex(b'"next"') :])["next"]
        if not cursor:
            return


def trips(network: Fleet, start_ms: int) -> list[bytes]:
    return list(pages(network, f"history/trips?prefix=vehicle:&from={start_ms}&to={start_ms + DAY_MS - 1}&limit=10000"))


def visits(network: Fleet, start_ms: int, box: Box) -> list[bytes]:
    bbox = f"{box.west},{box.south},{box.east},{box.north}"
    return list(pages(network, f"history/visits?prefix=vehicle:&from={start_ms}&to={start_ms + DAY_MS - 1}&bbox={bbox}"))


def select(database: Postgres, name: str, start_ms: int, box: Box | None = None) -> int:
    """Returns the number of rows."""
    corners = [box.west, box.south, box.east, box.north] if box else []
    received = database.query(name, [start_ms, start_ms + DAY_MS - 1, *corners], is_binary=True)
    return int(received[received.rindex(b"SELECT ") + 7 :].split(b"\0")[0])


def report_rate(network: Fleet, beside: Callable[[], object] | None) -> float:
    """Two clients send safe reports in requests of 100 for three seconds, while a third repeats a search."""
    end = time.monotonic() + 3

    def drive(client: int) -> int:
        count = 0
        while time.monotonic() < end:
            first = (client * VEHICLES // 2) + count % (VEHICLES // 2)
            moves = [report(it, (WEST + WIDTH * random.random(), SOUTH)) for it in range(first, first + 100)]
            response = network.nodes[client].request("POST", "positions", json.dumps(moves).encode(), nomad_mode="safe")
            check(response.body.count(b'"status":20') == len(moves), str(response))
            count += len(moves)
        return count

    with ThreadPoolExecutor(2) as pool:
        drivers = [pool.submit(drive, client) for client in range(2)]
        while beside and time.monotonic() < end:
            beside()
        return sum(driver.result() for driver in drivers) / 3


def areas() -> list[Box]:
    rng = random.Random(0)
    corners = [(WEST + WIDTH * rng.uniform(0.1, 0.9), SOUTH + HEIGHT * rng.uniform(0.1, 0.9)) for _ in range(AREAS)]
    return [Box(x, y, x + WIDTH * AREA_SIDE, y + HEIGHT * AREA_SIDE) for x, y in corners]


def times_ms(runs: dict[str, Callable[[], object]], rounds: int, count: int) -> dict[str, list[float]]:
    """Each run makes `count` searches. The runs take turns, and the first turn only warms the caches."""
    found: dict[str, list[float]] = defaultdict(list)
    for _ in range(rounds + 1):
        for name, run in runs.items():
            started = time.monotonic()
            run()
            found[name].append((time.monotonic() - started) * 1_000 / count)
    return {name: own[1:] for name, own in found.items()}


def baseline(args: argparse.Namespace) -> None:
    """The same vehicles in this program and in the program `--baseline`."""
    tracks = [day_of(vehicle) for vehicle in range(VEHICLES)]
    starts_ms = [(now_ms() // DAY_MS - days) * DAY_MS for days in range(12, 2, -1)]
    day_ms = starts_ms[5]
    day, last_day = (f"from={it}&to={it + DAY_MS - 1}" for it in (day_ms, starts_ms[-1]))
    hour = f"from={day_ms + 11 * HOUR_MS}&to={day_ms + 12 * HOUR_MS - 1}"
    boxes = [f"bbox={it.west},{it.south},{it.east},{it.north}" for it in areas()]
    searches = {
        "a day's trips": [f"trips?prefix=vehicle:&limit=10000&{day}"],
        "the last day's trips": [f"trips?prefix=vehicle:&limit=10000&{last_day}"],
        "one vehicle's trips": [f"trips?id=vehicle:{it}&{day}" for it in range(50)],
        "a day's visits": [f"visits?prefix=vehicle:&{day}&{it}" for it in boxes],
        "an hour's visits": [f"visits?prefix=vehicle:&{hour}&{it}" for it in boxes],
        "one vehicle's visits": [f"visits?id=vehicle:{it}&{day}&{boxes[0]}" for it in range(50)],
    }

    def search(network: Fleet, paths: list[str]) -> list[bytes]:
        return [page for path in paths for page in pages(network, f"history/{path}")]

    with fleet(args.baseline, 3, **EARTH) as old, fleet(args.binary, 3, **EARTH) as new:
        for network in (old, new):
            fill_network(network, tracks, starts_ms)
        time.sleep(SETTLING_S)
        for title, paths in searches.items():
            print(title)
            runs = {"baseline": partial(search, old, paths), "nomad": partial(search, new, paths)}
            show(times_ms(dict(runs), args.rounds, len(paths)), "baseline", "ms")


def postgis(args: argparse.Namespace) -> None:
    """A day of 1,000 vehicles with a million positions, among ten days and alone, in groups of three and in PostGIS."""
    tracks = [day_of(vehicle) for vehicle in range(VEHICLES)]
    starts_ms = [(now_ms() // DAY_MS - days) * DAY_MS for days in range(12, 2, -1)]
    day_ms = starts_ms[5]
    boxes = areas()

    def compare(runs: dict[str, Callable[[], object]], count: int) -> None:
        show(times_ms(runs, args.rounds, count), "nomad", "ms")

    with fleet(args.binary, 3, **EARTH) as small, fleet(args.binary, 3, **EARTH) as large, postgres() as database:
        fill_network(small, tracks, [day_ms])
        fill_network(large, tracks, starts_ms)
        fill_database(database, tracks, starts_ms)
        items = [it for page in trips(large, day_ms) for it in json.loads(page)["items"]]
        check(len({it["id"] for it in items}) == select(database, "distances", day_ms) == VEHICLES, "a vehicle is missing")
        counts = []
        for box in boxes:
            visitors = [it["id"] for page in visits(large, day_ms, box) for it in json.loads(page)["items"]]
            counts.append(len(visitors))
            # PostGIS counts each fix inside, also the jitter of a vehicle that rests just outside.
            found, expected = len(set(visitors)), select(database, "ids", day_ms, box)
            check(0.9 * expected <= found <= expected, f"{found} vehicles have visited {box}, but {expected} in PostGIS")
        print(f"a day's distances: {len(items)} trips and stops, {sum(it['distance'] for it in items) / 1_000:.0f} km")
        compare(
            {
                "nomad": lambda: trips(large, day_ms),
                "nomad, one day stored": lambda: trips(small, day_ms),
                "PostGIS": lambda: select(database, "distances", day_ms),
            },
            1,
        )
        print(f"who was here: {sum(counts) / AREAS:.0f} visits to each area")
        compare(
            {
                "nomad": lambda: [visits(large, day_ms, it) for it in boxes],
                "nomad, one day stored": lambda: [visits(small, day_ms, it) for it in boxes],
                "PostGIS, visits": lambda: [select(database, "visits", day_ms, it) for it in boxes],
                "PostGIS, only the ids": lambda: [select(database, "ids", day_ms, it) for it in boxes],
            },
            AREAS,
        )
        searches: dict[str, Callable[[], object] | None] = {
            "alone": None,
            "beside trips": lambda: trips(large, day_ms),
            "beside visits": lambda: visits(large, day_ms, random.choice(boxes)),
        }
        rates: dict[str, list[float]] = defaultdict(list)
        for _ in range(3):
            for name, search in searches.items():
                rates[name].append(report_rate(large, search))
        show(rates, "alone", "reports/s")


def pairs(args: argparse.Namespace) -> None:
    """10,000 orders in three groups of three. Each second, 20 pass from one courier to another while three are in their fences."""
    orders = 10_000
    changes_per_s = 20
    sites = Sites(orders)

    def put(order: int, courier: int) -> Json:
        corners = [sites.at(order, x, y) for x, y in [(0.1, 0.1), (0.6, 0.1), (0.6, 0.6), (0.1, 0.6), (0.1, 0.1)]]
        geometry = {"type": "Polygon", "coordinates": [corners]}
        value = {"type": "Feature", "geometry": geometry, "properties": {"courier": f"vehicle:{courier}"}}
        return {"put": {"id": f"order:{order}", "value": b64encode(json.dumps(value).encode()).decode()}}

    def couriers(order: int) -> list[int]:
        """The first, the second, and a stranger. Each is also the courier of another order."""
        return [order, order + orders // 3, order + 2 * (orders // 3)]

    def drive(second: int, offset: float) -> list[Json]:
        changed = range(second * changes_per_s, (second + 1) * changes_per_s) if 0 <= second < args.seconds else []
        return [report(it, sites.at(order, offset, offset)) for order in changed for it in couriers(order)]

    check(args.seconds * changes_per_s <= orders // 3, "--seconds is too long for the number of orders")
    received: dict[str, Json] = {}
    is_done = threading.Event()

    def consume(network: Fleet) -> None:
        while not is_done.is_set():
            events = network.nodes[0].request("GET", "triggers/orders/events?limit=1000&waitMs=200").json()["events"]
            received.update({it["id"]: it for it in events})
            network.nodes[0].request("POST", "triggers/orders/acks", json.dumps({"ids": [it["id"] for it in events]}).encode())

    with fleet(args.binary, 3) as network, ThreadPoolExecutor(1) as pool:
        network.add_groups(grid(3, 1))
        for start in range(0, orders, BATCH):
            send(network, [put(it, it) for it in range(start, start + BATCH)], "batch")
            send(network, [report(it, sites.at(it, 0.8, 0.8)) for it in range(start, start + BATCH)])
        create(network, "triggers/orders", fences="order:", pairBy="courier")
        consumer = pool.submit(consume, network)
        try:
            started = time.monotonic()
            for second in range(args.seconds + 4):
                time.sleep(max(started + second - time.monotonic(), 0))
                send(network, drive(second, 0.3) + drive(second - 4, 0.8))
                if 0 < second <= args.seconds:
                    changed = range((second - 1) * changes_per_s, second * changes_per_s)
                    send(network, [put(it, couriers(it)[1]) for it in changed], "batch")
            count = 4 * changes_per_s * args.seconds
            until(f"{count} events have arrived", 30, lambda: len(received) >= count)
            time.sleep(4)
        finally:
            is_done.set()
        consumer.result()
    found = sorted((it["fence"], it["subject"], it["kind"], it["cause"]) for it in received.values())
    steps = [(0, "enter", "moved"), (0, "exit", "area"), (1, "enter", "area"), (1, "exit", "moved")]
    expected = sorted(
        (f"order:{order}", f"vehicle:{couriers(order)[courier]}", kind, cause)
        for order in range(changes_per_s * args.seconds)
        for courier, kind, cause in steps
    )
    check(found == expected, f"the events differ in {sorted(set(found) ^ set(expected))[:8]}")
    print(f"{len(expected) // 4} orders have exactly their {len(expected)} events, and the others have none")


def main() -> None:
    steps = {step.__name__: step for step in [postgis, pairs, baseline]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--rounds", type=int, default=5, help="turns in `postgis` and `baseline`")
    parser.add_argument("--baseline", metavar="PROGRAM", help="another build, which the step `baseline` needs")
    parser.add_argument("--seconds", type=int, default=30, help="of changes in `pairs`")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(steps))
    args = parser.parse_args()
    for unknown in set(args.steps) - set(steps):
        parser.error(f"there is no step {unknown!r}, only {', '.join(steps)}")
    if "baseline" in args.steps and not args.baseline:
        parser.error("the step baseline needs --baseline")
    for name in args.steps or [name for name in steps if name != "baseline" or args.baseline]:
        print(f"--- {name}: {steps[name].__doc__}", flush=True)
        steps[name](args)


if __name__ == "__main__":
    main()
