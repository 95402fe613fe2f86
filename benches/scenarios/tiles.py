#!/usr/bin/env python3
"""Vector tiles of one node, beside those of PostGIS."""

import argparse
import math
import random
import re
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from fleet import Fleet, Point, check, fleet
from history import now_ms, show
from postgres import Postgres, postgres
from triggers import BATCH, send

ZOOM = 10
# The north-western tile of the points, near Paris.
COLUMN, ROW = 518, 352
TILE_POINTS = 5_000
# The side of a tile with its buffer, in tiles.
BUFFERED_SIDE = 1 + 2 * 64 / 4096

TILE_QUERY = """PREPARE tile(int, int, int) AS SELECT ST_AsMVT(found, 'points') FROM (
    SELECT id, time AS "positionTime", ST_AsMVTGeom(geom, ST_TileEnvelope($1, $2, $3), 4096, 64)
    FROM points WHERE geom && ST_TileEnvelope($1, $2, $3, margin => 64.0 / 4096)) found"""


class Tile(NamedTuple):
    zoom: int
    column: int
    row: int


def position(column: float, row: float) -> Point:
    latitude = math.atan(math.sinh(math.pi - math.tau * row / 2**ZOOM))
    return 360 * column / 2**ZOOM - 180, math.degrees(latitude)


def fill(network: Fleet, database: Postgres, points: list[Point]) -> None:
    """PostGIS gets the points in Web Mercator, clustered by their index."""
    rows = []
    for first in range(0, len(points), BATCH):
        batch = {f"van:{first + number:07}": at for number, at in enumerate(points[first : first + BATCH])}
        puts = [{"put": {"id": name, "position": {"x": x, "y": y}}} for name, (x, y) in batch.items()]
        send(network, puts, "batch")
        rows += [f"{name}\t{now_ms()}\t{x}\t{y}\n" for name, (x, y) in batch.items()]
    database.execute("CREATE EXTENSION postgis; CREATE TEMP TABLE given (id text, time int8, x float8, y float8)")
    database.execute("COPY given FROM STDIN", "".join(rows))
    database.execute(
        "CREATE TABLE points AS SELECT id, time, ST_Transform(ST_Point(x, y, 4326), 3857) geom FROM given;"
        "CREATE INDEX by_place ON points USING gist (geom); CLUSTER points USING by_place"
    )
    # Starting workers takes longer than a tile.
    settings = "SET max_parallel_workers_per_gather = 0"
    for statement in ["VACUUM (FREEZE, ANALYZE) points", "CHECKPOINT", settings, TILE_QUERY]:
        database.execute(statement)


def ids_in(tile: bytes) -> set[bytes]:
    return set(re.findall(rb"van:\d{7}", tile))


def latency_ms(read: Callable[[Tile], bytes], tiles: list[Tile]) -> float:
    started = time.monotonic()
    for tile in tiles:
        read(tile)
    return (time.monotonic() - started) * 1_000 / len(tiles)


def measure(network: Fleet, database: Postgres, tiles: list[Tile], rounds: int) -> None:
    def of_node(tile: Tile) -> bytes:
        response = network.nodes[0].request("GET", f"tiles/{tile.zoom}/{tile.column}/{tile.row}.mvt")
        check(response.status == 200, str(response))
        return response.body

    def of_postgis(tile: Tile) -> bytes:
        return bytes(database.query("tile", tile, is_binary=True))

    counts = []
    for tile in tiles:
        own, other = ids_in(of_node(tile)), ids_in(of_postgis(tile))
        # The index of PostGIS has 32-bit floats, and so finds a few points just outside.
        check(own <= other and len(other - own) < 10, f"{tile}: {len(own)} and {len(other)} points")
        counts.append(len(own))
    print(f"{len(tiles)} tiles have {statistics.mean(counts):.0f} points on average")
    found: dict[str, list[float]] = defaultdict(list)
    for _ in range(rounds):
        found["nomad"].append(latency_ms(of_node, tiles))
        found["PostGIS"].append(latency_ms(of_postgis, tiles))
    show(found, "nomad", "ms")
    for zoom in range(ZOOM):
        tile = Tile(zoom, COLUMN >> ZOOM - zoom, ROW >> ZOOM - zoom)
        print(f"zoom {zoom}: {latency_ms(of_node, [tile] * 3):.0f} ms for {len(ids_in(of_node(tile)))} points")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--points", type=int, default=1_000_000, help="at least 50,000")
    parser.add_argument("--rounds", type=int, default=7, help="turns of each system")
    parser.add_argument("--members", type=int, default=1, help="nodes in the group")
    args = parser.parse_args()
    side = BUFFERED_SIDE * math.sqrt(args.points / TILE_POINTS)
    rng = random.Random(0)
    points = [position(COLUMN + side * rng.random(), ROW + side * rng.random()) for _ in range(args.points)]
    inner = range(1, int(side) - 1)
    with fleet(args.binary, args.members, NODE_WORLD_KIND="earth") as network, postgres() as database:
        network.found_groups([(0, 0)])
        fill(network, database, points)
        measure(network, database, [Tile(ZOOM, COLUMN + x, ROW + y) for x in inner for y in inner], args.rounds)


if __name__ == "__main__":
    main()
