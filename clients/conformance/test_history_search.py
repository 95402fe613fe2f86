"""Searches in the history: trips and visits."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from drivers import Driver
from proxy import Proxy

Json = dict[str, Any]

DAY_MS = 86_400_000
# Before the default range, so that a search finds nothing unless it sends its own.
START_MS = int(time.time()) * 1000 - 2 * DAY_MS
RANGE = {"startMs": START_MS, "endMs": START_MS + DAY_MS}
STOPS = {"stopMs": 100_000, "stopRadius": 0.5, "gapMs": 600_000}
# The positions by second: a stop, a trip, a stop, a gap and a stop.
TRACK = {0: [1, 1], 120: [1, 1], 140: [3, 1], 160: [5, 1], 280: [5, 1], 980: [5, 4], 1100: [5, 4]}


def at(second: int) -> int:
    return START_MS + second * 1000


def record(client: Driver, name: str, track: dict[int, list[int]], **options: object) -> None:
    for second, position in track.items():
        move = {"position": position, "recordedAtMs": at(second), "upsert": True}
        client.move(id=client.id(name), **move, **options)


def square(x: int, y: int) -> Json:
    corners = [[x + dx, y + dy] for dx, dy in [(-0.5, -0.5), (0.5, -0.5), (0.5, 0.5), (-0.5, 0.5)]]
    return {"type": "Polygon", "coordinates": [[*corners, corners[0]]]}


def seconds(items: list[Json]) -> list[list[int]]:
    return [[(it[end] - START_MS) // 1000 for end in ("start", "end")] for it in items]


@pytest.fixture
def van(client: Driver) -> Iterator[str]:
    """The id of an object with `TRACK`. Its rule covers all ids that begin with `van`."""
    name = client.prefix[:-1]
    rule = {"subjects": client.id("van"), "retentionMs": 3 * DAY_MS, "fields": ["accuracy"]}
    assert client.putHistoryRule(name=name, **rule) is True
    record(client, "van1", TRACK)
    yield client.id("van1")
    assert client.deleteHistoryRule(name=name) is True


def test_trips_of_an_id_and_of_a_prefix_span_pages(client: Driver, van: str, proxy: Proxy) -> None:
    record(client, "van2", {0: [8, 8], 200: [8, 8]})
    trips = client.trips(id=van, **RANGE, **STOPS)
    assert [it["kind"] for it in trips] == ["stop", "trip", "stop", "gap", "stop"]
    assert seconds(trips) == [[0, 120], [120, 160], [160, 280], [280, 980], [980, 1100]]
    trip = trips[1]
    assert (trip["id"], trip["first"], trip["last"]) == (van, [1, 1], [5, 1])
    assert (trip["distance"], trip["maxSpeed"]) == pytest.approx((4, 0.1))
    assert client.trips(id=van, **STOPS) == []
    assert [it["straightDistance"] for it in trips] == [0, 0, 0, 3, 0]
    assert not any(it["cutAtStart"] or it["cutAtEnd"] for it in trips)

    fleet = {"prefix": client.id("van"), "pageSize": 2, **RANGE, **STOPS}
    *first, second = client.trips(**fleet)
    assert (first, second["id"], seconds([second])) == (trips, client.id("van2"), [[0, 200]])

    def empty_page(exchange: Any) -> None:
        status, headers, body = exchange.ask_node()
        exchange.reply(status, headers, json.dumps(json.loads(body) | {"items": []}).encode())

    client.connect(proxy.address, discover=False)
    proxy.script.append(empty_page)
    assert client.trips(**fleet) == [*trips[2:], second]


def test_a_range_cuts_the_items_at_its_ends(client: Driver, van: str) -> None:
    parts = client.trips(id=van, startMs=at(130), endMs=at(630), **STOPS)
    assert seconds(parts) == [[130, 160], [160, 280], [280, 630]]
    cuts = [(it["cutAtStart"], it["cutAtEnd"]) for it in parts]
    assert cuts == [(True, False), (False, False), (False, True)]
    trip, _, gap = parts
    assert [*trip["first"], trip["distance"]] == pytest.approx([2, 1, 3])
    assert [*gap["last"], gap["straightDistance"]] == pytest.approx([5, 2.5, 1.5])


def test_visits_to_fences_and_to_each_kind_of_area_span_pages(client: Driver, van: str) -> None:
    sites = {client.id("site:a"): square(1, 1), client.id("site:b"): square(5, 4)}
    for id, shape in sites.items():
        client.put(id=id, value=json.dumps(shape), contentType="application/geo+json")
    first, last = sites
    found = client.visits(id=van, fences=client.id("site:"), pageSize=1, **RANGE)
    assert [it.pop("distance") for it in found] == [2, 0]
    assert found == [
        dict(id=van, fence=first, start=at(0), end=at(140), cutAtStart=True, cutAtEnd=False),
        dict(id=van, fence=last, start=at(980), end=at(1100), cutAtStart=False, cutAtEnd=True),
    ]

    record(client, "van2", {0: [8, 8], 10: [1, 1], 20: [8, 8]})
    areas: list[Json] = [
        {"box": [0, 0, 2, 2]},
        {"circle": [1, 1, 1]},
        {"polygon": [[0, 0], [3, 0], [0, 3]]},
        {"geojson": square(1, 1)},
        {"fence": first},
    ]
    for area in areas:
        visits = client.visits(prefix=client.id("van"), area=area, pageSize=1, **RANGE)
        assert (client.names(visits), seconds(visits)) == (["van1", "van2"], [[0, 140], [10, 20]])
        assert [it.get("fence") for it in visits] == [area.get("fence")] * 2


def test_options_change_what_counts_as_a_visit(client: Driver, van: str) -> None:
    def visits(box: list[int], **options: object) -> list[list[int]]:
        return seconds(client.visits(id=van, area={"box": box}, **RANGE, **options))

    assert visits([0, 0, 2, 2], exitBuffer=1.5) == [[0, 160]]
    record(client, "van1", {1101: [9, 9]}, patch={"accuracy": 50})
    record(client, "van1", {1102: [5, 4]})
    assert visits([8, 8, 10, 10]) == [[1101, 1102]]
    assert visits([8, 8, 10, 10], maxAccuracy=10) == []
    assert visits([8, 8, 10, 10], spikeSpeed=1) == []


def test_refusals_have_their_kinds_and_name_the_option(client: Driver, van: str) -> None:
    for name, options in {
        "stopRadius": {},
        "stopMs": STOPS | {"stopMs": 1},
        "maxAccuracy": STOPS | {"maxAccuracy": -1},
        "spikeSpeed": STOPS | {"spikeSpeed": -1},
        "32 days": STOPS | {"startMs": START_MS - 40 * DAY_MS},
    }.items():
        error = client.fails("trips", id=van, **options)
        assert error["kind"] == "Invalid"
        assert name in error["message"]
    assert client.fails("trips", **STOPS)["kind"] == "Invalid"
    assert client.fails("visits", id=van)["kind"] == "Invalid"
    assert client.fails("visits", id=van, area={"around": [van, 1]})["kind"] == "Invalid"
    assert client.fails("visits", id=van, area={"fence": client.id("absent")})["kind"] == "NotFound"


def test_totals_have_the_fields_and_a_stop_its_fences(client: Driver, van: str) -> None:
    rule = {"subjects": client.id("van"), "retentionMs": 3 * DAY_MS}
    client.putHistoryRule(name=client.prefix[:-1], fields=["on", "cab.driver"], **rule)
    for second, position in TRACK.items():
        patch = {"on": second < 160, "cab": {"driver": "Ada" if second < 900 else "Bob"}}
        record(client, "van2", {second: position}, patch=patch)
    site = client.id("site:a")
    client.put(id=site, value=json.dumps(square(1, 1)))
    stop, trip, *_ = client.trips(id=client.id("van2"), fences=client.id("site:"), **RANGE, **STOPS)
    assert (stop["fences"], trip["fences"]) == ([site], [])
    assert trip["fields"]["on"] == [True, False, 40_000, 0, 0]

    fleet = {"prefix": client.id("van"), "timeZone": "UTC", "pageSize": 1, **RANGE}
    first, second = client.tripTotals(groupBy=["object"], **fleet, **STOPS)
    assert (first["id"], first["distance"], first["stops"], first["tripMs"]) == (van, 7, 3, 40_000)
    on = [True, False, 160_000, 240_000, 120_000]
    assert second["fields"] == {"on": on, "cab.driver": ["Ada", "Bob", 0, 0, 0]}
    days = client.tripTotals(groupBy=["day"], **fleet, **STOPS)
    assert days[0]["period"] == time.strftime("%Y-%m-%d", time.gmtime(START_MS // 1000))
    assert (days[0]["objects"], sum(it["distance"] for it in days)) == (2, pytest.approx(14))

    [total] = client.visitTotals(groupBy=["fence"], fences=client.id("site:"), **fleet)
    assert (total["fence"], total["objects"]) == (site, 2)
    assert (total["durationMs"], total["distance"]) == (280_000, 4)
    [visit] = client.visits(id=van, fences=client.id("site:"), **RANGE)
    assert visit["distance"] == 2
