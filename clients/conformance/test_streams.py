"""Watches, views and position streams."""

import signal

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


def test_all_watches_share_one_socket_which_closes_with_them(driver, proxy):
    driver.connect(proxy.address, discover=False)
    driver.views(count=40, prefix=driver.id("other"))
    driver.view(prefix=driver.id("a"))
    assert driver.fails("watch", area={"circle": [1, 1, -1]})["kind"] == "Invalid"
    driver.put(id=driver.id("a"), value="", position=[1, 1])
    eventually(lambda: driver.shown("position"), {"a": [1, 1]})
    assert len(upgraded(proxy)) == 1 and ["disconnected", ""] not in driver.changes()
    driver.connect(proxy.address, discover=False)
    eventually(lambda: upgraded(proxy), [])


def upgraded(proxy):
    return [it for it in [*proxy.open_sockets] if it.path.endswith("/watch")]


def test_watch_resumes_from_the_bookmark_of_another(client):
    first, second = client.id("a"), client.id("b")
    client.put(id=first, value="")

    def resume_after_a_delete():
        client.watch(prefix=client.prefix)
        client.next_event("snapshotEnd")
        # A watch takes in its bookmarks while it looks for the next event.
        while not (bookmark := client.bookmark()):
            client.put(id=first, value="")
            client.next_event("put")
        client.put(id=second, value="")
        client.delete(id=second)
        client.watch(prefix=client.prefix, resume=bookmark)
        return client.next_event("delete", "gap").get("id")

    # A first bookmark that was made during a write leads to a gap.
    eventually(resume_after_a_delete, second)

    client.watch(prefix=client.prefix, resume="no-bookmark", snapshot=False)
    assert [client.next()["kind"] for _ in range(3)] == ["gap", "put", "snapshotEnd"]


def test_view_follows_a_new_area_and_reports_each_change(client):
    for name, x in [("a", 1), ("b", 8)]:
        client.put(id=client.id(name), value="", position=[x, 1])
    client.view(area={"circle": [1, 1, 1]}, prefix=client.prefix, rings=[[1, 20]])
    client.setArea(area={"circle": [8, 1, 1]})
    eventually(lambda: client.shown("position"), {"b": [8, 1]})
    expected = [["enter", client.id("a")], ["enter", client.id("b")], ["exit", client.id("a")]]
    eventually(lambda: sorted(it for it in client.changes() if it[1]), expected)
    client.setArea(area={"circle": [8, 1, -1]})
    eventually(lambda: client.request("entries").get("error", {}).get("kind"), "Invalid")


def test_stream_creates_objects_with_heights_and_details(client):
    low, high, area = client.id("low"), client.id("high"), {"box": [0, 0, 10, 10]}
    client.view(area=area, prefix=client.prefix, minZ=5)
    client.send(id=high, position=[1, 1, 9], detail="north", upsert=True)
    assert client.flush() == []
    eventually(lambda: client.shown("detail"), {"high": "north"})
    client.move(id=low, position=[1, 1, 1], detail="south", upsert=True)
    assert client.get(id=low)["detail"] == "south"
    assert [it["id"] for it in client.within(area=area, prefix=client.prefix, maxZ=5)] == [low]
    assert client.increment(id=low, by=2) == 2


def test_new_view_leaves_a_shared_socket_whose_node_hangs(together, group):
    process = group.nodes[0].process

    def scenario(client):
        client.connect(group.address, attemptTimeoutMs=1_000, timeoutMs=25_000)
        client.view(prefix=client.prefix)
        yield lambda: process.send_signal(signal.SIGSTOP)
        client.watch(ids=[client.id("a")])
        assert client.next_event("snapshotEnd", "degraded")

    try:
        together(scenario)
    finally:
        process.send_signal(signal.SIGCONT)
