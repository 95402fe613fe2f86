"""Objects, conditions, edits, batches, transactions and listings."""

import json
import time

import pytest


def test_object_is_stored_read_and_deleted(client):
    id = client.id("a")
    assert client.get(id=id) is None
    version = client.put(id=id, value="grüße 🌍", position=[1.5, 2, -3])
    found = client.get(id=id)
    assert (found["id"], found["value"], found["version"]) == (id, "grüße 🌍", version)
    assert (found["contentType"], found["position"]) == ("text/plain; charset=utf-8", [1.5, 2, -3])
    assert "expiresAt" not in found
    assert client.put(id=id, value="", contentType="image/png") > version
    assert client.get(id=id).items() >= {"value": "", "contentType": "image/png"}.items()
    assert [client.delete(id=id), client.delete(id=id), client.get(id=id)] == [True, False, None]


def test_ids_need_no_escaping(client):
    ids = sorted(map(client.id, ["a/position", "a/../b", "50% ?#&+=", "%2F", "日本", '"\\']))
    for id in ids:
        client.put(id=id, value=id)
    assert [client.get(id=id)["value"] for id in ids] == ids
    assert client.list(prefix=client.prefix) == ids
    assert client.list(prefix=client.id("50% ?#&+")) == [client.id("50% ?#&+=")]


@pytest.mark.parametrize("id", ["", ".", "..", "a\nb", "x" * 1025], ids=range(5))
def test_bad_id_is_invalid(client, id):
    assert client.fails("put", id=id, value="x")["kind"] == "Invalid"
    assert client.fails("get", id=id)["kind"] == "Invalid"


def test_failed_condition_changes_nothing(client):
    id = client.id("a")
    assert client.fails("put", id=id, value="0", mustExist=True)["kind"] == "PreconditionFailed"
    old = client.put(id=id, value="1", mustNotExist=True)
    new = client.put(id=id, value="2", ifVersion=old)
    for error in [
        client.fails("put", id=id, value="3", mustNotExist=True),
        client.fails("put", id=id, value="3", ifVersion=old),
        client.fails("delete", id=id, ifVersion=old),
    ]:
        assert (error["kind"], error["code"]) == ("PreconditionFailed", "FAILED_PRECONDITION")
    assert client.get(id=id)["value"] == "2"
    assert client.delete(id=id, ifVersion=new) is True


def test_touch_sets_and_removes_the_expiry(client):
    id, before = client.id("a"), int(time.time())
    client.put(id=id, value="x", ttl=1000)
    assert before + 1000 <= client.get(id=id)["expiresAt"] <= time.time() + 1001
    version = client.touch(id=id, ttl=5000)
    found = client.get(id=id)
    assert found["version"] == version and found["expiresAt"] >= before + 5000
    client.touch(id=id, ttl=0)
    assert "expiresAt" not in client.get(id=id)
    assert client.fails("touch", id=client.id("absent"), ttl=5)["kind"] == "NotFound"


def test_increment_and_patch_edit_json(client):
    counter, purse = client.id("counter"), client.id("purse")
    assert [client.increment(id=counter), client.increment(id=counter, by=-3)] == [1, -2]
    assert client.fails("increment", id=counter, by=3, max=0)["kind"] == "EditRefused"
    client.put(id=purse, value='{"gold":50,"shield":1}')
    assert client.increment(id=purse, pointer="/gold", by=-30, min=0) == 20
    error = client.fails("increment", id=purse, pointer="/gold", by=-30, min=0)
    assert (error["kind"], error["code"]) == ("EditRefused", "EDIT_REFUSED")
    version = client.patch(id=purse, patch={"hp": 9, "shield": None})
    found = client.get(id=purse)
    assert (json.loads(found["value"]), found["version"]) == ({"gold": 20, "hp": 9}, version)


def test_concurrent_updates_all_take_effect(client):
    id = client.id("a")
    requests = [{"op": "update", "id": id, "append": letter} for letter in "abcde"]
    versions = [response["ok"] for response in client.parallel(requests=requests)]
    found = client.get(id=id)
    assert (sorted(found["value"]), found["version"]) == (list("abcde"), max(versions))


def test_update_retains_expiry_content_type_and_position(client):
    id = client.id("a")
    client.put(id=id, value="a", contentType="text/csv", ttl=1000, position=[1, 2])
    before = client.get(id=id)
    version = client.update(id=id, append="b")
    assert client.get(id=id) == {**before, "value": "ab", "version": version}


def test_batch_has_a_result_or_error_per_operation(client):
    a, b, absent = map(client.id, ["a", "b", "absent"])
    put, got, taken, added, missed, deleted, touched = client.batch(
        operations=[
            {"op": "put", "id": a, "value": "ä", "ttl": 1000, "position": [1, 2]},
            {"op": "get", "id": a},
            {"op": "put", "id": a, "value": "y", "mustNotExist": True},
            {"op": "increment", "id": b, "by": 7},
            {"op": "get", "id": absent},
            {"op": "delete", "id": absent},
            {"op": "touch", "id": absent, "ttl": 5},
        ]
    )
    assert got["object"] == client.get(id=a)
    assert (got["object"]["value"], got["object"]["version"]) == ("ä", put["version"])
    assert got["object"]["position"] == [1, 2] and got["object"]["expiresAt"] > time.time() + 900
    assert (taken["error"]["kind"], touched["error"]["kind"]) == ("PreconditionFailed", "NotFound")
    assert (added["number"], missed, deleted) == (7, {}, {})


def test_batch_refuses_a_condition_that_the_node_would_ignore(client):
    put = {"op": "put", "id": client.id("a"), "value": "x", "mustExist": True}
    assert client.fails("batch", operations=[put])["kind"] == "Invalid"
    assert client.get(id=put["id"]) is None


def test_transaction_commits_all_or_nothing(client):
    ada, bob, sword = map(client.id, ["ada", "bob", "sword"])
    version = client.put(id=sword, value='{"owner":"bob"}')
    client.increment(id=ada, by=50)
    trade = [
        {"op": "increment", "id": bob, "by": 30},
        {"op": "increment", "id": ada, "by": -30, "min": 0},
        {"op": "patch", "id": sword, "patch": {"owner": "ada"}},
        {"op": "get", "id": sword},
    ]
    results = client.transaction(operations=trade)
    assert [results[0]["number"], results[1]["number"]] == [30, 20]
    assert results[3]["object"]["value"] == '{"owner":"ada"}'
    error = client.fails("transaction", operations=trade)
    assert (error["kind"], error["operation"]) == ("EditRefused", 1)
    stale = [{"op": "check", "id": sword, "ifVersion": version}, {"op": "delete", "id": bob}]
    error = client.fails("transaction", operations=stale)
    assert (error["kind"], error["operation"]) == ("PreconditionFailed", 0)
    assert [client.get(id=id)["value"] for id in (ada, bob)] == ["20", "30"]


def test_listing_spans_pages(client):
    ids = [client.id(f"{number:02}") for number in range(12)]
    client.batch(operations=[{"op": "put", "id": id, "value": "x"} for id in ids])
    assert client.list(prefix=client.prefix, pageSize=5) == ids
    assert client.list(prefix=client.id("none")) == []
