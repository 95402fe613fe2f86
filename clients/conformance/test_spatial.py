"""Moves and spatial queries, on a plane and on Earth."""

import json

import pytest

from nodes import eventually

CITIES = {
    "london": [-0.1276, 51.5072],
    "paris": [2.3522, 48.8566],
    "suva": [178.4419, -18.1416],
    "apia": [-171.7667, -13.8333],
}


def square(x, y, reach):
    corners = [(-1, -1), (1, -1), (1, 1), (-1, 1), (-1, -1)]
    return [[x + dx * reach, y + dy * reach] for dx, dy in corners]


def put_all(client, positions):
    puts = [
        {"op": "put", "id": client.id(name), "value": name, "position": position}
        for name, position in positions.items()
    ]
    assert all("error" not in result for result in client.batch(operations=puts))


def test_nearby_spans_pages_nearest_first(client):
    put_all(client, {name: [7 - index, 1] for index, name in enumerate("abcdefg")})
    query = {"position": [1, 1], "prefix": client.prefix, "pageSize": 2}
    hits = client.nearby(**query, radius=4, values=True)
    assert [(hit["value"], hit["distance"]) for hit in hits] == [
        (name, distance) for distance, name in enumerate("gfedc")
    ]
    assert (hits[1]["position"], hits[1]["id"]) == ([2, 1], client.id("f"))
    limited = client.nearby(**query, limit=3)
    assert client.names(limited) == list("gfe") and "value" not in limited[0]


def test_within_takes_each_kind_of_area(client):
    put_all(client, {"a": [1, 1], "b": [2, 1], "c": [1, 2], "d": [2, 2], "e": [5, 5]})
    for area, expected in [
        ({"box": [0, 0, 3, 2]}, "abcd"),
        ({"circle": [2, 2, 1]}, "bcd"),
        ({"polygon": [[0, 0], [3.5, 0], [0, 3.5]]}, "abc"),
    ]:
        hits = client.within(area=area, prefix=client.prefix, pageSize=2)
        assert client.names(hits) == list(expected)
        assert client.count(area=area, prefix=client.prefix) == len(expected)
    assert client.fails("within", area={"circle": [1, 1, -1]})["kind"] == "Invalid"


def test_move_needs_an_object_unless_it_upserts(client):
    id = client.id("a")
    assert client.fails("move", id=id, position=[1, 1])["kind"] == "NotFound"
    client.move(id=id, position=[1, 1], upsert=True)
    created = client.get(id=id)
    assert (created["value"], created["position"]) == ("", [1, 1])
    client.move(id=id, position=[2, 3, 4])
    moved = client.get(id=id)
    assert moved.pop("positionTime") >= created.pop("positionTime")
    assert moved == {**created, "position": [2, 3, 4]}
    assert client.fails("move", id=id, position=[11, 1])["kind"] == "Invalid"
    client.move(id=id, position=[5, 5], mode="live")
    eventually(lambda: client.get(id=id)["position"], [5, 5])
    hits = client.within(area={"circle": [5, 5, 0.1]}, prefix=id)
    assert [it["positionLive"] for it in [client.get(id=id), *hits]] == [True, True]


@pytest.fixture
def traveller(driver, earth):
    driver.connect(earth.address)
    put_all(driver, CITIES)
    return driver


def test_earth_has_metres_and_an_antimeridian(traveller):
    client, prefix = traveller, traveller.prefix
    [paris] = client.nearby(id=client.id("london"), radius=400_000, prefix=prefix)
    assert (paris["id"], paris["position"]) == (client.id("paris"), CITIES["paris"])
    assert paris["distance"] == pytest.approx(343_500, abs=500)
    assert client.names(client.nearby(position=[-179.9, -17], limit=2, prefix=prefix)) == [
        "suva",
        "apia",
    ]
    pacific = {"box": [170, -30, -170, 0]}
    assert client.names(client.within(area=pacific, prefix=prefix)) == ["apia", "suva"]
    assert client.fails("nearby", id=client.id("absent"), radius=1)["kind"] == "NotFound"
    assert client.fails("move", id=client.id("suva"), position=[-18, 178])["kind"] == "Invalid"


def test_earth_geojson_is_an_area_and_a_fence(traveller):
    client, prefix, fence = traveller, traveller.prefix, traveller.id("fence")
    europe_but_paris = {"type": "Polygon", "coordinates": [square(0, 50, 9), square(2, 49, 1)]}
    assert client.fails("count", area={"fence": fence})["kind"] == "NotFound"
    client.put(id=fence, value=json.dumps(europe_but_paris))
    for area in [{"geojson": europe_but_paris}, {"fence": fence}]:
        assert client.names(client.within(area=area, prefix=prefix)) == ["london"]
        assert client.count(area=area, prefix=prefix) == 1
        client.view(area=area, prefix=prefix)
        assert client.shown("position") == {"london": CITIES["london"]}
    client.watch(area={"fence": fence}, prefix=prefix, kinds=["enter", "exit"])
    client.next_event("snapshotEnd")
    for position, kind in [([-3.2, 55.9], "enter"), (CITIES["paris"], "exit")]:
        client.move(id=client.id("bus"), position=position, upsert=True)
        event = client.next_event("enter", "exit")
        assert (event["kind"], event["id"]) == (kind, client.id("bus"))
