#!/usr/bin/env python3
"""Compares nomad's stops on real tracks with those of MovingPandas: `pip install movingpandas`.

Two stops agree if their times overlap. Each stop that only one side finds gets a line.
"""

import argparse
import bisect
import csv
import itertools
import json
import math
import statistics
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

import movingpandas  # type: ignore[import-not-found, import-untyped, unused-ignore]
import pandas  # type: ignore[import-not-found, import-untyped, unused-ignore]
from fleet import Node, check, fleet
from history import create

DAY_S = 86_400
# A search covers at most 32 days, so a longer track is cut.
TRACK_S_MAX = 31 * DAY_S
REQUEST_LEN_MAX = 10_000
GEOLIFE_HEADER_LINES = 6
METRES_PER_DEGREE = 111_195


@dataclass(frozen=True)
class Sample:
    time_s: int
    lon: float
    lat: float

    def distance_m(self, other: "Sample") -> float:
        """Is accurate over a few kilometres."""
        east = math.remainder(other.lon - self.lon, 360) * math.cos(math.radians(self.lat))
        return METRES_PER_DEGREE * math.hypot(east, other.lat - self.lat)


@dataclass(frozen=True)
class Span:
    start_s: int
    end_s: int

    @property
    def duration_s(self) -> int:
        return self.end_s - self.start_s

    def overlap_s(self, others: list["Span"]) -> int:
        return sum(
            max(0, min(self.end_s, it.end_s) - max(self.start_s, it.start_s)) for it in others
        )


@dataclass(frozen=True)
class Track:
    name: str
    samples: list[Sample]


def read_rows(path: Path) -> Iterator[dict[str, str]]:
    if not path.is_dir():
        with path.open(newline="") as file:
            yield from csv.DictReader(file, restval="")
        return
    for log in sorted(path.glob("*/Trajectory/*.plt")):
        for line in log.read_text().splitlines()[GEOLIFE_HEADER_LINES:]:
            lat, lon, *_, day, clock = line.split(",")
            yield {"id": log.parent.parent.name, "time": f"{day}T{clock}Z", "lon": lon, "lat": lat}


def read_tracks(path: Path) -> list[Track]:
    """Retains one sample a second, as the history does, so that both sides have the same input."""
    objects: dict[str, dict[int, Sample]] = defaultdict(dict)
    for row in read_rows(path):
        recorded = datetime.fromisoformat(row["time"])
        time_s = int(recorded.replace(tzinfo=recorded.tzinfo or UTC).timestamp())
        objects[row["id"]].setdefault(time_s, Sample(time_s, float(row["lon"]), float(row["lat"])))
    tracks: list[Track] = []
    for name, samples in objects.items():
        first_s = min(samples)
        parts: dict[int, list[Sample]] = defaultdict(list)
        for time_s in sorted(samples):
            parts[(time_s - first_s) // TRACK_S_MAX].append(samples[time_s])
        tracks += [Track(name, part) for part in parts.values() if len(part) > 1]
    return tracks


def nomad_stops(node: Node, id: str, track: Track, radius_m: float, stop_s: int) -> list[Span]:
    """Stores the track as one that has ended an hour ago. The result has the track's own times."""
    shift_s = int(time.time()) - 3_600 - track.samples[-1].time_s
    items = [
        {"time": (it.time_s + shift_s) * 1_000, "x": it.lon, "y": it.lat} for it in track.samples
    ]
    for start in range(0, len(items), REQUEST_LEN_MAX):
        part = items[start : start + REQUEST_LEN_MAX]
        target = "history?" + urlencode({"id": id, "from": part[0]["time"], "to": part[-1]["time"]})
        body = json.dumps({"items": part}).encode()
        response = node.request("PUT", target, body, content_type="application/json")
        check(response.status == 200, str(response))

    query = {"id": id, "from": items[0]["time"], "stopRadius": radius_m, "stopMs": stop_s * 1_000}
    stops = []
    while True:
        page = node.request("GET", f"history/trips?{urlencode(query)}").json()
        stops += [
            Span(item["start"] // 1_000 - shift_s, item["end"] // 1_000 - shift_s)
            for item in page["items"]
            if item["kind"] == "stop"
        ]
        if page["next"] is None:
            return stops
        query["cursor"] = page["next"]


def movingpandas_stops(track: Track, radius_m: float, stop_s: int) -> list[Span]:
    """Its `max_diameter` limits the diagonal of the smallest rectangle around a stop's samples."""
    table = pandas.DataFrame(track.samples)
    table["time"] = pandas.to_datetime(table["time_s"], unit="s")
    trajectory = movingpandas.Trajectory(table, track.name, t="time", x="lon", y="lat", crs=4326)
    ranges = movingpandas.TrajectoryStopDetector(trajectory).get_stop_time_ranges(
        max_diameter=2 * radius_m, min_duration=timedelta(seconds=stop_s)
    )
    return [Span(int(it.t_0.timestamp()), int(it.t_n.timestamp())) for it in ranges]


def describe(track: Track, stop: Span) -> str:
    """Returns the figures that explain most differences: the stop's size and its longest silence."""
    # A stop may begin or end between two samples.
    times_s = [it.time_s for it in track.samples]
    first = max(bisect.bisect_right(times_s, stop.start_s) - 1, 0)
    samples = track.samples[first : bisect.bisect_left(times_s, stop.end_s) + 1]
    mean = Sample(
        time_s=stop.start_s,
        lon=statistics.fmean(it.lon for it in samples),
        lat=statistics.fmean(it.lat for it in samples),
    )
    before, after = max(itertools.pairwise(samples), key=lambda it: it[1].time_s - it[0].time_s)
    return (
        f"{track.name!r} {datetime.fromtimestamp(stop.start_s, UTC):%F %T} for {stop.duration_s} s, "
        f"{len(samples)} samples within {max(map(mean.distance_m, samples)):.0f} m of their mean, "
        f"silent for {after.time_s - before.time_s} s over {before.distance_m(after):.0f} m"
    )


def compare(side: str, track: Track, stops: list[Span], others: list[Span]) -> Counter[str]:
    unmatched = [stop for stop in stops if not stop.overlap_s(others)]
    for stop in unmatched:
        print(f"only {side}: {describe(track, stop)}", flush=True)
    return Counter(
        stops=len(stops),
        unmatched=len(unmatched),
        stopped_s=sum(stop.duration_s for stop in stops),
        shared_s=sum(stop.overlap_s(others) for stop in stops),
    )


def main(binary: str, tracks: list[Track], radius_m: float, stop_s: int) -> None:
    totals: dict[str, Counter[str]] = defaultdict(Counter)
    with fleet(binary, 1, NODE_WORLD_KIND="earth") as network:
        network.add_groups([(0, 0)])
        create(network, "history/rules/tracks", retention="33d")
        for number, track in enumerate(tracks):
            ours = nomad_stops(network.nodes[0], f"vehicle:{number}", track, radius_m, stop_s)
            theirs = movingpandas_stops(track, radius_m, stop_s)
            totals["nomad"] += compare("nomad", track, ours, theirs)
            totals["MovingPandas"] += compare("MovingPandas", track, theirs, ours)
    print(f"{len(tracks)} tracks, {sum(len(it.samples) for it in tracks)} samples")
    for side, total in totals.items():
        print(
            f"{side}: {total['stops']} stops, of which the other side lacks {total['unmatched']}; "
            f"{total['stopped_s'] / 3_600:.1f} h, of which {total['shared_s'] / 3_600:.1f} h are shared"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "tracks",
        type=Path,
        help="CSV with the columns id, time (ISO 8601), lon and lat, or GeoLife's directory of users",
    )
    parser.add_argument("--binary", default="target/release/nomad")
    parser.add_argument("--radius", type=float, default=50, help="in metres (default: 50)")
    parser.add_argument("--stop", type=int, default=300, help="in seconds (default: 300)")
    args = parser.parse_args()
    try:
        found = read_tracks(args.tracks)
    except KeyError as error:
        sys.exit(f"{args.tracks} has no column {error}; it needs id, time, lon and lat")
    except (OSError, ValueError) as error:
        sys.exit(f"cannot read {args.tracks}: {error}; see --help for the formats")
    if not found:
        sys.exit(f"{args.tracks} has no track of two samples or more; see --help for the formats")
    main(args.binary, found, args.radius, args.stop)
