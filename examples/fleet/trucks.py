"""Plays a month of two trucks behind a Traccar server, and prints the company's accounts."""

import argparse
import json
import math
import random
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from itertools import islice
from typing import Any
from urllib.request import Request, urlopen
from zoneinfo import ZoneInfo

from nomad_store import Client, NomadError

ZONE = ZoneInfo("Europe/Berlin")
LATITUDE = 52.3
METRES_PER_DEGREE = 111_195 * math.cos(math.radians(LATITUDE))
BORDER_LON = 14.6
COUNTRIES = {"country:DE": (12.0, BORDER_LON), "country:PL": (BORDER_LON, 17.0)}
DEPOT_LON = 14.2
REPORT_INTERVAL = timedelta(minutes=2)
METRES_PER_REPORT = 2_400
KNOTS_PER_METRE_A_SECOND = 1.943844
JITTER_DEGREES = 0.00005
HINT = "The example needs a new `nomad dev --earth`, with TRACKERS_OSMAND=true, for each run."


@dataclass(frozen=True)
class Tour:
    """A truck idles at the depot, drives east and back, and switches its engine off."""

    truck: str
    start: datetime
    idle_reports: int
    outward_reports: int
    has_sos: bool = False


def last_month() -> list[date]:
    last = datetime.now(ZONE).date().replace(day=1) - timedelta(days=1)
    return [last.replace(day=day) for day in range(1, last.day + 1)]


def tours() -> list[Tour]:
    """Returns those of the month's first 20 working days, and one on its first Saturday."""
    month = last_month()
    working_days = [day for day in month if day.weekday() < 5][:20]
    saturday = next(day for day in month if day.weekday() == 5)
    planned = [Tour("7", datetime.combine(saturday, time(22), ZONE), 0, 5)]
    for number, day in enumerate(working_days):
        start = datetime.combine(day, time(8), ZONE)
        planned += [Tour("7", start, 5, 20), Tour("8", start, 10, 8, has_sos=number in (3, 11))]
    return sorted(planned, key=lambda tour: tour.start)


def positions(tour: Tour, odometer: int, noise: random.Random) -> Iterator[dict[str, Any]]:
    """Yields the positions of a tour as Traccar has decoded them."""
    steps = [0] * tour.idle_reports + [1] * tour.outward_reports + [-1] * tour.outward_reports
    east = 0
    for number, step in enumerate([*steps, 0]):
        at = (tour.start + number * REPORT_INTERVAL).astimezone(UTC).isoformat()
        speed = abs(step) * METRES_PER_REPORT / REPORT_INTERVAL.total_seconds()
        attributes: dict[str, object] = {"ignition": number < len(steps), "odometer": odometer}
        if tour.has_sos and number == tour.idle_reports + tour.outward_reports:
            attributes["alarm"] = "sos"
        yield {
            "fixTime": at,
            "deviceTime": at,
            "valid": True,
            "latitude": round(LATITUDE + noise.uniform(-JITTER_DEGREES, JITTER_DEGREES), 6),
            "longitude": round(DEPOT_LON + east / METRES_PER_DEGREE, 6),
            "speed": speed * KNOTS_PER_METRE_A_SECOND,
            "attributes": attributes,
        }
        east += step * METRES_PER_REPORT
        odometer += abs(step) * METRES_PER_REPORT


def forward(address: str, truck: str, position: dict[str, Any]) -> None:
    """Sends what Traccar's `forward.type=json` does."""
    body = json.dumps({"device": {"name": truck}, "position": position}).encode()
    url = f"http://{address}/nomad/v1/trackers/osmand?idFrom=name"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        response.read()


def put_rules(store: Client, trucks: str) -> None:
    for country, (west, east) in COUNTRIES.items():
        ring = [[west, 51], [east, 51], [east, 54], [west, 54], [west, 51]]
        store.put(country, {"type": "Polygon", "coordinates": [ring]})
    fields = ["ignition", "odometer", "speed"]
    store.put_history_rule("trucks", subjects=trucks, retention=90 * 86_400, fields=fields)
    store.put_trigger("sos", subjects=trucks, where="attributes.alarm = 'sos'", kinds=["enter"])
    store.put_trigger(
        "after-hours",
        subjects=trucks,
        where="ignition = true",
        hours="outside Mon-Fri 06:00-19:00",
        time_zone=ZONE.key,
    )


def accounts(store: Client, trucks: str) -> Iterator[str]:
    month = last_month()
    start = datetime.combine(month[0], time(), ZONE)
    end = datetime.combine(month[-1] + timedelta(days=1), time(), ZONE)
    by_country = store.visit_totals(
        prefix=trucks, start=start, end=end, fences="country:", group_by=["object", "fence"]
    )
    for mileage in by_country:
        yield f"{mileage.id} has driven {mileage.distance / 1_000:.0f} km in {mileage.fence}"
    for total in store.trip_totals(prefix=trucks, start=start, end=end):
        ignition = total.fields["ignition"]
        yield (
            f"{total.id} has run its engine for {ignition.true_time / 60:.0f} minutes, "
            f"and has idled for {ignition.stop_true_time / 60:.0f}"
        )


def main(address: str, trucks: str) -> None:
    noise = random.Random(1)
    odometers = {"7": 81_200_000, "8": 4_500_000}
    planned = tours()
    with Client(address) as store:
        put_rules(store, trucks)
        for tour in planned:
            for position in positions(tour, odometers[tour.truck], noise):
                forward(address, tour.truck, position)
                odometers[tour.truck] = position["attributes"]["odometer"]
        print(*accounts(store, trucks), sep="\n")
        # A company would consume these for ever. This month has two of each.
        for trigger in "after-hours", "sos":
            with store.events(trigger) as events:
                for event in islice(events, 2):
                    at = datetime.fromtimestamp(event.time, ZONE)
                    print(f"{trigger}: {event.kind} {event.subject} on {at:%A %Y-%m-%d at %H:%M}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", nargs="?", default="localhost:8080", help="a node on Earth")
    parser.add_argument("--prefix", default="device:", help="the node's trackers.prefix")
    arguments = parser.parse_args()
    try:
        main(arguments.address, arguments.prefix)
    except (NomadError, OSError) as error:
        sys.exit(f"{error}\n{HINT}")
