"""Reads both formats of `nomad history export` with DuckDB and GeoPandas, on Earth and on a plane."""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import duckdb  # type: ignore[import-not-found]
import geopandas  # type: ignore[import-untyped]
import pandas  # type: ignore[import-untyped]
import shapely  # type: ignore[import-untyped]

PATIENCE_S = 60
DAY_MS = 86_400_000


class Row(NamedTuple):
    id: str
    time: int
    x: float
    y: float
    z: float | None
    speed: float | None
    ignition: bool | None


@dataclass
class Node:
    binary: Path
    directory: Path

    def run(self, line: str, stdin: str = "") -> None:
        command = [str(self.binary), *line.split(), "--data-dir", "data"]
        subprocess.run(
            command,
            cwd=self.directory,
            env={},
            input=stdin,
            text=True,
            check=True,
            timeout=PATIENCE_S,
        )


@contextmanager
def started(binary: Path, world: str) -> Iterator[Node]:
    settings = {
        "BOOTSTRAP_MDNS": "false",
        "BOOTSTRAP_DISCOVERYWINDOW": "100ms",
        "NODE_WORLD_KIND": world,
    }
    with tempfile.TemporaryDirectory() as directory, open(Path(directory, "log"), "w") as log:
        command = [str(binary), "start", "--data-dir", "data"]
        process = subprocess.Popen(command, cwd=directory, env=settings, stdout=log, stderr=log)
        try:
            deadline = time.monotonic() + PATIENCE_S
            probe = [str(binary), "history", "rules", "--data-dir", "data"]
            while subprocess.run(
                probe, cwd=directory, env={}, capture_output=True, check=False
            ).returncode:
                assert process.poll() is None and time.monotonic() < deadline, Path(
                    log.name
                ).read_text()
                time.sleep(0.05)
            yield Node(binary, Path(directory))
        finally:
            process.kill()
            process.wait()


def positions(sign: int) -> list[Row]:
    """The first rows lack a field, so that its type is known only later."""
    now = time.time_ns() // 1_000_000_000 * 1_000
    return [
        Row(
            'van:"Zoë", 1',
            now - 300 * DAY_MS + 1,
            sign * 0.1234567,
            9.87654321012,
            None,
            None,
            None,
        ),
        Row('van:"Zoë", 1', now - 40 * DAY_MS + 999, sign * 7.5, 1.25, -3.5, 12.0, None),
        Row("van:2", now - 9_000, sign * 1.0, 2.0, 34.0, 13.25, True),
        Row("van:2", now - 5_000, sign * 1.5, 2.5, None, 0.0, False),
    ]


def rows_of(frame: Any) -> list[Row]:
    """Takes a data frame that has the columns of `Row`."""
    frame = frame.assign(time=[round(it.timestamp() * 1_000) for it in frame["time"]])
    cells = frame[list(Row._fields)].astype(object).to_numpy()
    return sorted(Row._make(None if pandas.isna(cell) else cell for cell in row) for row in cells)


def with_coordinates(frame: Any, points: Any) -> Any:
    return frame.assign(x=shapely.get_x(points), y=shapely.get_y(points))


def check_parquet(path: Path, expected: list[Row], crs: str | None) -> None:
    frame = geopandas.read_parquet(path)
    assert frame.crs == crs, frame.crs
    assert str(frame["time"].dtype) == "datetime64[ms, UTC]", frame.dtypes
    assert rows_of(with_coordinates(frame, frame.geometry)) == expected, frame

    table = duckdb.read_parquet(str(path))
    types = dict(zip(table.columns, map(str, table.types), strict=True))
    assert types.pop("geometry").startswith("GEOMETRY"), table.types
    assert types == {
        "id": "VARCHAR",
        "time": "TIMESTAMP WITH TIME ZONE",
        "z": "DOUBLE",
        "detail": "BLOB",
        "field:geometry": "DOUBLE",
        "ignition": "BOOLEAN",
        "mixed": "DOUBLE",
        "speed": "DOUBLE",
    }, types
    found = table.select("* REPLACE (ST_AsWKB(geometry) AS geometry)").df()
    points = shapely.from_wkb([bytes(it) for it in found["geometry"]])
    assert rows_of(with_coordinates(found, points)) == expected, found
    assert sorted(found["mixed"].dropna()) == [1, 7], found

    query = "SELECT decode(value) FROM parquet_kv_metadata(?) WHERE decode(key) = 'geo'"
    geo = json.loads(duckdb.execute(query, [str(path)]).fetchall()[0][0])
    assert geo["version"] == "1.1.0", geo
    assert geo["columns"]["geometry"]["bbox"] == list(frame.total_bounds), geo


def check_csv(path: Path, expected: list[Row], x: str, y: str) -> None:
    frame = pandas.read_csv(path, parse_dates=["time"])
    frame = geopandas.GeoDataFrame(
        frame.drop(columns="geometry"), geometry=geopandas.points_from_xy(frame[x], frame[y])
    )
    assert rows_of(with_coordinates(frame, frame.geometry)) == expected, frame

    found = duckdb.read_csv(str(path)).df().rename(columns={x: "x", y: "y"})
    assert rows_of(found) == expected, found


def check_world(binary: Path, world: str) -> None:
    is_earth = world == "earth"
    crs = "OGC:CRS84" if is_earth else None
    expected = positions(-1 if is_earth else 1)
    records = [
        {name: it for name, it in row._asdict().items() if it is not None} for row in expected
    ]
    records[0]["mixed"] = True
    records[1]["mixed"] = 7
    with started(binary, world) as node:
        node.run(
            "history record fleet --subjects van: --retention 365d --fields speed,ignition,mixed,geometry"
        )
        node.run("history export --prefix van: empty.parquet")
        node.run("import --recorded-at time", "\n".join(map(json.dumps, records)))
        node.run("delete van:2")
        node.run("history export --prefix van: fleet.parquet")
        node.run("history export --prefix van: fleet.csv.gz")
        assert geopandas.read_parquet(node.directory / "empty.parquet").empty
        assert duckdb.read_parquet(str(node.directory / "empty.parquet")).fetchall() == []
        check_parquet(node.directory / "fleet.parquet", expected, crs)
        check_csv(
            node.directory / "fleet.csv.gz", expected, *(("lon", "lat") if is_earth else ("x", "y"))
        )


if __name__ == "__main__":
    for kind in ("earth", "plane"):
        check_world(Path(sys.argv[1]).resolve(), kind)
    print("DuckDB and GeoPandas read both formats")
