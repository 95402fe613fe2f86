"""Watches, views and position streams."""

from nodes import eventually


def test_watch_yields_snapshot_then_changes(client):
    id = client.id("a")
    version = client.put(id=id, value="1", position=[1, 1])
    client.watch(ids=[id], values=True)
    expected = {"id": id, "version": version, "value": "1", "position": [1, 1]}
    assert client.next_event("put", "snapshotEnd").items() >= expected.items()
    assert client.next_event("snapshotEnd", "bookmark")["kind"] == "snapshotEnd"
    client.move(id=id, position=[2, 2])
    assert client.next_event("move", "bookmark")["position"] == [2, 2]
    client.put(id=id, value="2")
    assert client.next_event("put", "bookmark")["value"] == "2"
    client.delete(id=id)
    assert client.next_event("delete", "bookmark")["id"] == id


def test_refused_watch_raises(client):
    area = {"circle": [1, 1, -1]}
    error = client.request("watch", area=area).get("error") or client.fails("next")
    assert error["kind"] == "Invalid"
    assert client.fails("view", area=area)["kind"] == "Invalid"


def test_view_shows_who_is_around(client):
    me, near, far = map(client.id, ["me", "near", "far"])
    for id, x in [(me, 1), (near, 2), (far, 8)]:
        client.put(id=id, value=f"at {x}", position=[x, 1])
    client.view(area={"around": [me, 2]}, prefix=client.prefix, values=True)
    assert client.shown("distance") == {"near": 1}
    client.move(id=near, position=[1, 2.5])
    eventually(lambda: client.shown("position"), {"near": [1, 2.5]})
    assert (client.shown("value"), client.shown("distance")) == ({"near": "at 2"}, {"near": 1.5})
    client.move(id=me, position=[7, 1])
    eventually(lambda: client.shown("value"), {"far": "at 8"})


def test_position_stream_delivers_the_newest_and_reports_refusals(client):
    id, absent = client.id("a"), client.id("absent")
    client.put(id=id, value="", position=[0, 0])
    client.view(area={"box": [0, 0, 10, 10]}, prefix=client.prefix)
    for step in range(1, 41):
        client.send(id=id, position=[step / 4, 1])
    client.send(id=absent, position=[1, 1])
    assert [(it["id"], it["code"]) for it in client.flush()] == [(absent, "NOT_FOUND")]
    assert client.flush() == []
    eventually(lambda: client.shown("position"), {"a": [10, 1]})


def test_streams_catch_up_after_a_lost_connection(driver, proxy):
    client = driver
    client.connect(proxy.address, discover=False)
    for name in ["stays", "changes", "goes"]:
        client.put(id=client.id(name), value="old", position=[1, 1])
    client.view(prefix=client.prefix, values=True)
    client.watch(prefix=client.prefix)
    client.next_event("snapshotEnd")
    client.send(id=client.id("stays"), position=[2, 2])
    client.flush()

    proxy.has_sockets = False
    client.next_event("disconnected")
    eventually(lambda: client.entries()["isCurrent"], False)
    client.put(id=client.id("changes"), value="new")
    client.put(id=client.id("comes"), value="new")
    client.delete(id=client.id("goes"))
    client.send(id=client.id("stays"), position=[3, 3])
    assert sorted(client.names(client.entries()["entries"])) == ["changes", "goes", "stays"]

    proxy.has_sockets = True
    assert client.flush() == []
    eventually(lambda: client.shown("value"), {"stays": "old", "changes": "new", "comes": "new"})
    eventually(lambda: (client.shown("position") or {}).get("stays"), [3, 3])
    changed = set()
    while (event := client.next())["kind"] != "snapshotEnd":
        changed.add(event.get("id"))
    assert changed >= {client.id("changes"), client.id("comes")}
