#!/usr/bin/env python3
"""Checks nomad's trips on real tracks: no trip is faster than its fastest step, and a track's
total distance is within 5 % of what its device has measured.

Each track that fails a check gets a line. benches/methods.md describes the directory.
"""

import argparse
import bisect
import csv
import itertools
import json
import math
import sys
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from fleet import Node, check, fleet
from history import DAY_MS, create

HOUR_MS = 3_600_000
# A search covers at most 32 days.
TRACK_MS_MAX = 32 * DAY_MS
REQUEST_LEN_MAX = 10_000
FIELDS = ("accuracy", "speed")
EARTH_RADIUS_M = 6_371_008.8
DISTANCE_TOLERANCE = 0.05
# In metres per second; it allows for rounding.
SPEED_TOLERANCE = 0.01


@dataclass(frozen=True)
class Sample:
    time_ms: int
    lon: float
    lat: float
    fields: dict[str, float]

    def distance_m(self, other: "Sample") -> float:
        """Follows the great circle, since a step of a ship or a train can be very long."""
        north = math.sin(math.radians(other.lat - self.lat) / 2)
        east = math.sin(math.radians(other.lon - self.lon) / 2)
        scale = math.cos(math.radians(self.lat)) * math.cos(math.radians(other.lat))
        return 2 * EARTH_RADIUS_M * math.asin(min(1, math.sqrt(north**2 + scale * east**2)))


@dataclass(frozen=True)
class Track:
    name: str
    kind: str
    own_distance_m: float | None
    samples: list[Sample]

    def sum_of_steps_m(self) -> float:
        return sum(before.distance_m(after) for before, after in itertools.pairwise(self.samples))

    def fastest_step(self, start_ms: int, end_ms: int) -> float:
        """Covers the last sample at or before the start, up to the first at or after the end."""
        first = max(0, bisect.bisect_right(self.samples, start_ms, key=lambda it: it.time_ms) - 1)
        last = bisect.bisect_left(self.samples, end_ms, key=lambda it: it.time_ms)
        speeds = (
            before.distance_m(after) * 1_000 / (after.time_ms - before.time_ms)
            for before, after in itertools.pairwise(self.samples[first : last + 1])
        )
        return max(speeds, default=0)


@dataclass(frozen=True)
class Item:
    """A trip, a stop or a gap."""

    kind: str
    start_ms: int
    end_ms: int
    distance_m: float
    max_speed: float

    @property
    def mean_speed(self) -> float:
        return self.distance_m * 1_000 / max(1, self.end_ms - self.start_ms)


def read_samples(path: Path) -> list[Sample]:
    with path.open(newline="") as file:
        samples = [
            Sample(
                time_ms=int(row["time_ms"]),
                lon=float(row["lon"]),
                lat=float(row["lat"]),
                fields={name: float(row[name]) for name in FIELDS if row.get(name)},
            )
            for row in csv.DictReader(file, restval="")
        ]
    if len(samples) < 2:
        raise ValueError("it has fewer than two positions")
    # The history retains one sample a second, and both sides must have the same input.
    for before, after in itertools.pairwise(samples):
        if after.time_ms // 1_000 <= before.time_ms // 1_000:
            raise ValueError(f"{after.time_ms} is not in a later second than the row before it")
    if samples[-1].time_ms - samples[0].time_ms >= TRACK_MS_MAX:
        raise ValueError("it lasts 32 days or more")
    return samples


def read_tracks(directory: Path) -> list[Track]:
    """Exits with the name of the first file that is malformed."""
    path = directory / "index.tsv"
    tracks = []
    try:
        with path.open(newline="", encoding="utf-8") as file:
            rows = csv.DictReader(file, delimiter="\t", quoting=csv.QUOTE_NONE, restval="")
            entries = [(it["name"], it["kind"], float(it["own_distance_m"] or 0)) for it in rows]
        if not entries:
            raise ValueError("it lists no track")
        for name, kind, own_distance_m in entries:
            path = directory / f"{name}.csv"
            tracks.append(Track(name, kind, own_distance_m or None, read_samples(path)))
    except KeyError as error:
        sys.exit(f"{path} has no column {error}; see benches/methods.md for the format")
    except (OSError, ValueError) as error:
        sys.exit(f"cannot read {path}: {error}; see benches/methods.md for the format")
    return tracks


def nomad_items(node: Node, id: str, track: Track) -> list[Item]:
    """Stores the track as one that has ended recently. The result has the track's own times."""
    # A shift by whole hours divides the track into the same segments in every run.
    shift_ms = ((int(time.time() * 1_000) - track.samples[-1].time_ms) // HOUR_MS - 1) * HOUR_MS
    positions = [
        {"time": it.time_ms + shift_ms, "x": it.lon, "y": it.lat, "fields": it.fields}
        for it in track.samples
    ]
    for start in range(0, len(positions), REQUEST_LEN_MAX):
        part = positions[start : start + REQUEST_LEN_MAX]
        target = "history?" + urlencode({"id": id, "from": part[0]["time"], "to": part[-1]["time"]})
        body = json.dumps({"items": part}).encode()
        response = node.request("PUT", target, body, content_type="application/json")
        check(response.status == 200, f"{track.name}: {response}")

    query = {"id": id, "from": positions[0]["time"], "to": positions[-1]["time"]}
    items = []
    while True:
        page = node.request("GET", f"history/trips?{urlencode(query)}").json()
        items += [
            Item(
                kind=it["kind"],
                start_ms=it["start"] - shift_ms,
                end_ms=it["end"] - shift_ms,
                distance_m=it["distance"],
                max_speed=it["maxSpeed"],
            )
            for it in page["items"]
        ]
        if page["next"] is None:
            return items
        query["cursor"] = page["next"]


def compare(track: Track, items: list[Item]) -> Counter[str]:
    trips = [item for item in items if item.kind == "trip"]
    failures = []
    for trip in trips:
        fastest = track.fastest_step(trip.start_ms, trip.end_ms)
        if max(trip.max_speed, trip.mean_speed) > fastest + SPEED_TOLERANCE:
            failures.append(
                f"the trip at {trip.start_ms} for {(trip.end_ms - trip.start_ms) / 1_000:.0f} s "
                f"has maxSpeed {trip.max_speed:.2f} and mean {trip.mean_speed:.2f} m/s, "
                f"but its fastest step {fastest:.2f}"
            )
    counts = Counter(tracks=1, trips=len(trips), too_fast=len(failures))

    total_m = sum(item.distance_m for item in items)
    if track.own_distance_m:
        error = total_m / track.own_distance_m - 1
        counts["measured"] = 1
        if abs(error) <= DISTANCE_TOLERANCE:
            counts["close"] = 1
        else:
            failures.insert(0, f"{error:+.1%} from its own {track.own_distance_m:.0f} m")
    if failures:
        print(
            f"{track.name}: {total_m:.0f} m, sum of steps {track.sum_of_steps_m():.0f} m; "
            + "; ".join(failures),
            flush=True,
        )
    return counts


def main(binary: str, tracks: list[Track]) -> None:
    totals: dict[str, Counter[str]] = defaultdict(Counter)
    with fleet(binary, 1, NODE_WORLD_KIND="earth") as network:
        network.add_groups([(0, 0)])
        create(network, "history/rules/tracks", retention="33d", fields=FIELDS)
        for number, track in enumerate(tracks):
            items = nomad_items(network.nodes[0], f"vehicle:{number}", track)
            totals[track.kind] += compare(track, items)
    print(f"{'kind':<12}{'tracks':>8}{'trips':>8}{'too fast':>10}{'within 5 %':>14}")
    for kind, total in [*sorted(totals.items()), ("all", sum(totals.values(), Counter[str]()))]:
        close = f"{total['close']} of {total['measured']}"
        print(f"{kind:<12}{total['tracks']:>8}{total['trips']:>8}{total['too_fast']:>10}{close:>14}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tracks", type=Path, help="a directory with index.tsv and the tracks")
    parser.add_argument("--binary", default="target/release/nomad")
    args = parser.parse_args()
    main(args.binary, read_tracks(args.tracks))
