"""Filters, orders and shapes."""

import json

import pytest

from nodes import eventually

VANS = {
    "a": {"state": "busy", "seats": 2, "driver": "Ada"},
    "b": {"state": "free", "seats": 8, "driver": "x' OR driver <> '"},
    "c": {"state": "free", "seats": 4, "driver": "what?"},
    "d": {"state": "free"},
}
EVERYWHERE = {"box": [0, 0, 9, 9]}


@pytest.fixture
def fleet(client):
    for x, (name, van) in enumerate(VANS.items()):
        client.put(id=client.id(name), value=json.dumps(van), position=[x, 1])
    return client


def test_queries_and_listings_take_a_filter_and_an_order(fleet):
    free = {"prefix": fleet.prefix, "where": "state = 'free'"}
    assert fleet.names(fleet.nearby(position=[9, 1], limit=2, pageSize=1, **free)) == ["d", "c"]
    assert fleet.names(fleet.within(area=EVERYWHERE, pageSize=1, **free)) == ["b", "c", "d"]
    assert fleet.count(area=EVERYWHERE, **free) == 3
    assert fleet.list(pageSize=1, **free) == [fleet.id(name) for name in "bcd"]
    assert fleet.list(orderBy="seats", pageSize=1, **free) == [fleet.id("c")]
    top = fleet.within(area=EVERYWHERE, prefix=fleet.prefix, orderBy="-seats", limit=2, pageSize=1)
    assert (fleet.names(top), [hit["sortKey"] for hit in top]) == (["b", "c"], [8, 4])
    refused = fleet.fails("within", area=EVERYWHERE, where="state == 'free'")
    assert refused["kind"] == "Invalid" and "column 7" in refused["message"]


def test_bound_text_stays_text(fleet):
    for name in "abc":
        where = fleet.bind(where="driver = ?", parameters=[VANS[name]["driver"]])
        assert fleet.list(prefix=fleet.prefix, where=where) == [fleet.id(name)]
    bound = fleet.bind(where="""a IN ? OR "?'" = '?''"' OR b = ?""", parameters=[[1.5, "?"], True])
    assert bound == """a IN (1.5, '?') OR "?'" = '?''"' OR b = true"""
    for parameters in [[], [1, 2], [None], [[]], [{}]]:
        assert fleet.fails("bind", where="a = ?", parameters=parameters)["kind"] == "Invalid"


def test_view_follows_a_filter(fleet):
    fleet.view(prefix=fleet.prefix, where="seats >= 4")
    assert set(fleet.shown("position")) == {"b", "c"}
    fleet.patch(id=fleet.id("a"), patch={"seats": 5})
    fleet.patch(id=fleet.id("b"), patch={"seats": 1})
    eventually(lambda: set(fleet.shown("position")), {"a", "c"})


def test_intersects_finds_shapes_by_their_geometry(client):
    for name, kind, coordinates in [
        ("park", "Polygon", [[[0, 0], [4, 0], [0, 4], [0, 0]]]),
        ("road", "LineString", [[0, 1], [8, 1]]),
    ]:
        geometry = {"type": kind, "coordinates": coordinates}
        feature = {"type": "Feature", "geometry": geometry, "properties": {"name": name}}
        value = json.dumps(feature)
        client.put(id=client.id(name), value=value, contentType="application/geo+json")
    for area, where, expected in [
        ({"circle": [1, 1, 0]}, "true", ["park", "road"]),
        ({"circle": [1, 1, 0]}, "name = 'road'", ["road"]),
        ({"box": [3, 3, 4, 4]}, "true", []),
    ]:
        hits = client.intersects(area=area, prefix=client.prefix, where=where, pageSize=1)
        assert client.names(hits) == expected


def test_listing_is_counted(client):
    for score in range(7):
        client.put(id=client.id(f"p{score}"), value=f'{{"score":{score}}}')
    assert client.countListed(prefix=client.id("p")) == 7
    assert client.countListed(prefix=client.id("p"), where="score > 4") == 2
