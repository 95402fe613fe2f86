"""Holds, the condition `near`, and increments that stop at a bound."""

import pytest

from nodes import eventually

WRITES = [
    {"op": "put", "value": "{}"},
    {"op": "patch", "patch": {"n": 2}},
    {"op": "increment", "pointer": "/n"},
    {"op": "touch", "ttl": 1000},
    {"op": "delete"},
]


@pytest.mark.parametrize("call", [None, "batch", "transaction"])
def test_write_applies_only_near_its_anchor(client, call):
    ada, item = client.id("ada & co"), client.id("item")
    client.put(id=ada, value="", position=[1, 1])
    client.put(id=item, value="{}", position=[3, 1])

    def error_of(write, to, distance):
        operation = {**write, "id": item, "near": {"to": to, "distance": distance}}
        if call is None:
            return client.request(**operation).get("error", {}).get("kind")
        response = client.request(call, operations=[operation])
        return response.get("ok", [response])[0].get("error", {}).get("kind")

    for write in WRITES:
        if call == "batch" and write["op"] == "put":
            assert error_of(write, ada, 2) == "Invalid"
            continue
        assert error_of(write, ada, 1.5) == error_of(write, [9, 9], 2) == "PreconditionFailed"
        assert error_of(write, ada if write["op"] == "delete" else [3, 2], 2) is None
    assert client.get(id=item) is None


def test_increment_stops_at_its_bound(client):
    hit = {"id": client.id("hp"), "by": -5, "min": -7, "clamp": True}
    assert [client.increment(**hit), client.increment(**hit)] == [-5, -7]
    assert client.transaction(operations=[{"op": "increment", **hit}])[0]["number"] == -7


def test_hold_ends_with_its_client_or_a_release(client, group):
    ada = client.id("ada")
    assert client.fails("hold", id=ada, graceMs=0)["kind"] == "NotFound"
    client.put(id=ada, value="")
    assert client.fails("hold", id=ada, graceMs=400_000)["kind"] == "Invalid"
    client.hold(id=ada, graceMs=60_000)
    assert "expiresAt" in client.get(id=ada)
    client.release()
    eventually(lambda: client.get(id=ada), None)

    client.put(id=ada, value="")
    client.hold(id=ada, graceMs=0)
    client.connect(group.address)
    eventually(lambda: client.get(id=ada), None)


def test_hold_goes_on_when_its_node_is_killed(together, group):
    def scenario(client):
        ada = client.id("ada")
        client.connect(group.address)
        client.put(id=ada, value="")
        client.hold(id=ada, graceMs=0)
        yield group.nodes[0].kill
        # Only a hold at another node can release the object.
        client.release()
        yield group.restore
        assert client.get(id=ada) is None

    together(scenario)
