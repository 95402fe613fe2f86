"""Moves with a patch, an expiry or a time: alone, in batches and on position streams."""

import json
import time
from typing import Any

from drivers import Driver
from nodes import Group, eventually, run_nomad
from proxy import Proxy, lose_response

START_MS = int(time.time() - 3600) * 1000


def state(client: Driver, id: str) -> tuple[Any, list[float], bool]:
    """Returns the value, the position, and whether the object expires."""
    found = client.get(id=id)
    return json.loads(found["value"]), found["position"], "expiresAt" in found


def test_position_patch_and_expiry_are_one_request(driver: Driver, proxy: Proxy) -> None:
    driver.connect(proxy.address, discover=False)
    id = driver.id("a")
    driver.put(id=id, value='{"line":7,"stop":"x"}', position=[1, 1])
    assert driver.move(id=id, position=[2, 2], patch={"speed": 31, "stop": None}, ttl=100) is None
    assert state(driver, id) == ({"line": 7, "speed": 31}, [2, 2], True)
    assert len(proxy.writes) == 2


def test_refused_patch_leaves_the_position(client: Driver) -> None:
    id = client.id("a")
    client.put(id=id, value="no JSON", position=[1, 1])
    before = client.get(id=id)
    move = {"id": id, "position": [2, 2], "patch": {"speed": 31}}
    assert client.fails("move", **move)["kind"] == "EditRefused"
    assert client.fails("move", **move, mode="live")["kind"] == "Invalid"
    assert client.get(id=id) == before


def test_late_report_says_so_and_changes_nothing(client: Driver) -> None:
    id = client.id("a")
    first = {"position": [1, 1], "patch": {"n": 1}, "recordedAtMs": START_MS}
    assert client.report(id=id, upsert=True, **first) == {"ignored": False}
    late = {"position": [2, 2], "patch": {"n": 2}, "recordedAtMs": START_MS - 1}
    assert client.report(id=id, ttl=100, **late) == {"ignored": True}
    assert state(client, id) == ({"n": 1}, [1, 1], False)
    assert client.report(id=id, position=[3, 3], mode="live") == {"ignored": False}


def test_heartbeat_patches_the_value_and_leaves_the_position(client: Driver) -> None:
    id = client.id("a")
    assert client.fails("heartbeat", id=id)["kind"] == "NotFound"
    assert client.heartbeat(id=id, upsert=True, recordedAtMs=START_MS) == {"ignored": False}
    client.move(id=id, position=[1, 1], recordedAtMs=START_MS)
    newer = {"patch": {"n": 1}, "recordedAtMs": START_MS + 2000, "ttl": 100}
    assert client.heartbeat(id=id, **newer) == {"ignored": False}
    older = {"patch": {"n": 2}, "recordedAtMs": START_MS + 1000}
    assert client.heartbeat(id=id, **older) == {"ignored": True}
    assert state(client, id) == ({"n": 1}, [1, 1], True)


def test_move_with_a_patch_is_resent_also_by_a_fast_client(driver: Driver, proxy: Proxy) -> None:
    driver.connect(proxy.address, discover=False, mode="fast")
    move = {"id": driver.id("a"), "position": [1, 1], "upsert": True, "patch": {"n": 1}}
    proxy.script.append(lose_response)
    assert driver.report(**move) == {"ignored": False}
    first, second = proxy.writes
    assert first == second


def test_batch_has_a_result_for_each_move(client: Driver) -> None:
    new, late, absent = map(client.id, ["new", "late", "absent"])
    client.put(id=late, value="{}", position=[1, 1])
    move = {"op": "move", "position": [2, 2], "patch": {"n": 1}, "ttl": 100}
    operations = [
        {**move, "id": new, "upsert": True, "detail": "north"},
        {**move, "id": late, "recordedAtMs": START_MS},
        {**move, "id": absent},
        {"op": "get", "id": new},
    ]
    *moved, failed, read = client.batch(operations=operations)
    assert moved == [{"ignored": False}, {"ignored": True}]
    assert (failed["error"]["kind"], read["object"]["detail"]) == ("NotFound", "north")
    assert state(client, new) == ({"n": 1}, [2, 2], True)
    assert state(client, late) == ({}, [1, 1], False)


def test_transaction_moves_only_if_it_commits(client: Driver) -> None:
    move = {"op": "move", "id": client.id("a"), "position": [1, 1], "upsert": True}
    pay = {"op": "increment", "id": client.id("gold"), "by": -1}
    assert client.fails("transaction", operations=[move, {**pay, "min": 0}])["operation"] == 1
    assert client.get(id=move["id"]) is None
    client.transaction(operations=[move, pay])
    assert client.get(id=move["id"])["position"] == [1, 1]


def test_stream_returns_a_late_report_as_refused(client: Driver) -> None:
    id = client.id("a")
    client.send(id=id, position=[1, 1], detail="north", recordedAtMs=START_MS, upsert=True)
    assert client.flush() == []
    eventually(lambda: (client.get(id=id) or {}).get("detail"), "north")
    client.send(id=id, position=[2, 2], recordedAtMs=START_MS - 1)
    assert [(it["id"], it["code"]) for it in client.flush()] == [(id, "FAILED_PRECONDITION")]
    assert client.fails("send", id=id, position=[2, 2], recordedAtMs=0)["kind"] == "Invalid"
    assert client.get(id=id)["position"] == [1, 1]


def test_command_line_moves_with_a_patch_unless_it_is_late(group: Group) -> None:
    def run(line: str) -> str:
        return str(run_nomad(*line.split(), "--url", f"http://{group.address}"))

    move = f'move cli:bus 1,1 --upsert --ttl 1h --recorded-at {START_MS} --patch {{"n":1}}'
    assert run(move).startswith("created cli:bus at ")
    late = f'move cli:bus 2,2 --recorded-at {START_MS - 1} --patch {{"n":2}}'
    assert run(late) == "ignored: cli:bus has a newer position\n"
    assert json.loads(run("get cli:bus --mode safe")) == {"n": 1}


def test_objects_hits_and_views_have_the_time_of_the_position(client):
    id = client.id("a")
    client.put(id=id, value="x")
    assert "positionTime" not in client.get(id=id)
    id = client.id("b")
    client.view(prefix=id)
    for recorded_ms in [START_MS + 1, START_MS + 2001]:
        client.move(id=id, position=[1, 1], upsert=True, recordedAtMs=recorded_ms)
        [hit] = client.nearby(position=[1, 1], prefix=id, limit=1)
        [result] = client.batch(operations=[{"op": "get", "id": id}])
        found = [client.get(id=id), hit, result["object"]]
        assert [it["positionTime"] for it in found] == [recorded_ms] * 3
        eventually(lambda: client.shown("positionTime"), {"b": recorded_ms})


def test_queries_leave_out_old_positions(client):
    client.move(id=client.id("old"), position=[1, 1], upsert=True, recordedAtMs=START_MS)
    client.move(id=client.id("new"), position=[2, 2], upsert=True)
    recent = {"prefix": client.prefix, "maxAgeMs": 600_000}
    assert client.names(client.nearby(position=[1, 1], limit=1, **recent)) == ["new"]
    assert client.names(client.within(area={"box": [0, 0, 3, 3]}, **recent)) == ["new"]
