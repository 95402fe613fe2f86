"""Concurrent calls share a pipeline, and behave as they do alone."""

import re

import pytest

from drivers import COMMANDS, Driver
from nodes import eventually
from proxy import Proxy

OTHER_CALLS_MIN = 4
PAST_MS = 1_700_000_000_000


# The threads of python_sync start their calls in no fixed order.
@pytest.fixture(params=[name for name in COMMANDS if name != "python_sync"])
def client(request, begin_scenario, proxy):
    driver = begin_scenario(request.param)
    driver.connect(proxy.address, discover=False)
    return driver


def concurrently(client, requests):
    others = [{"op": "get", "id": client.id("other")}] * OTHER_CALLS_MIN
    return client.parallel(requests=others + requests)[OTHER_CALLS_MIN:]


def increments(client, count=10):
    return [{"op": "increment", "id": client.id(f"n{n}")} for n in range(count)]


def pipelined(node):
    pattern = rb'^nomad_requests_total\{[^}]*"PipelineOperation"[^}]*\} (\d+)'
    return sum(map(int, re.findall(pattern, node.get("/metrics"), re.MULTILINE)))


def comparable(response):
    if "error" in response:
        return response["error"]["kind"], response["error"].get("code")
    result = response.get("ok")
    if isinstance(result, dict) and "version" in result:
        has_time = result.get("positionTime") is not None
        return {**result, "id": None, "version": len(result["version"]), "positionTime": has_time}
    return len(result) if isinstance(result, str) else result


def test_pipelined_calls_have_the_results_of_requests(client, proxy):
    stale = f"{1:016x}-{1:016x}"
    calls = [
        {"op": "get"},
        {"op": "put", "value": "é", "contentType": "text/csv", "position": [3, 4.5, 0]},
        {"op": "put", "value": ""},
        {"op": "put", "value": "x", "mustNotExist": True},
        {"op": "put", "value": "x", "ifVersion": stale},
        {"op": "put", "value": "x", "position": [99, 99]},
        {"op": "delete"},
        {"op": "delete", "ifVersion": stale},
        {"op": "delete", "if": "n = 1"},
        {"op": "delete", "if": "n = 2"},
        {"op": "increment", "pointer": "/n", "if": "n = 2"},
        {"op": "patch", "patch": {"m": 1}, "if": "n = 1"},
        {"op": "patch", "patch": {"m": 1}, "if": "n = 2"},
        {"op": "increment", "pointer": "/n", "by": 2},
        {"op": "increment", "pointer": "/n", "max": 1},
        {"op": "patch", "patch": {"n": None, "m": 1}},
        {"op": "move", "position": [5, 6, 7], "detail": "north"},
        {"op": "move", "position": [99, 99]},
        {"op": "report", "position": [5, 6], "upsert": True, "patch": {"m": 1}},
        {"op": "report", "position": [5, 6], "recordedAtMs": PAST_MS, "patch": {"m": 1}},
    ]

    def outcomes(name, run):
        requests = [{**it, "id": client.id(f"{name}{n}")} for n, it in enumerate(calls * 2)]
        stored = {"value": "eyJuIjoxfQ==", "ttl": 4_000_000_000, "position": {"x": 1, "y": 2}}
        existing = requests[: len(calls)]
        proxy.node.write("batch", [{"put": {"id": it["id"], **stored}} for it in existing])
        responses = run(requests) + run([{"op": "get", "id": it["id"]} for it in requests])
        return [comparable(it) for it in responses]

    before = pipelined(proxy.node)
    alone = outcomes("alone", lambda requests: [client.request(**it) for it in requests])
    assert pipelined(proxy.node) == before
    assert outcomes("together", lambda requests: concurrently(client, requests)) == alone
    assert pipelined(proxy.node) == before + len(alone)
    eventually(lambda: proxy.open_sockets, set())
    assert concurrently(client, increments(client, 1)) == [{"ok": 1}]
    assert pipelined(proxy.node) == before + len(alone) + 1


def test_calls_that_a_pipeline_would_change_or_delay_are_requests(client, proxy):
    options = [{"ttl": 100}, {"mustExist": True}, {"ifVersion": "1"}, {"value": "x" * 20_000}]
    options.append({"if": "n = 1"})
    puts = [
        {"op": "put", "id": client.id(str(n)), "value": "", **it} for n, it in enumerate(options)
    ]
    responses = concurrently(client, puts + increments(client, 1) * 3)
    assert sorted(it["ok"] for it in responses[-3:]) == [1, 2, 3]
    assert len(proxy.writes) == len(puts) + 2


def test_lost_results_are_resent_and_apply_once(client, proxy):
    proxy.loses_results = True
    assert concurrently(client, increments(client)) == [{"ok": 1}] * 10
    assert any(body.startswith(b'{"increment"') for _, body in proxy.writes)
    assert [client.get(id=it["id"])["value"] for it in increments(client)] == ["1"] * 10


def test_lost_results_of_moves_are_resent_and_still_say_which_were_late(
    client: Driver, proxy: Proxy
) -> None:
    client.put(id=client.id("late"), value="{}", position=[1, 1])
    report = {"op": "report", "position": [2, 2], "upsert": True, "recordedAtMs": PAST_MS}
    reports = [{**report, "id": client.id(name), "patch": {"n": 1}} for name in ["late", "new"]]
    proxy.loses_results = True
    assert concurrently(client, reports) == [{"ok": {"ignored": True}}, {"ok": {"ignored": False}}]
    assert any(body.startswith(b'{"move"') for _, body in proxy.writes)
    assert [client.get(id=it["id"])["value"] for it in reports] == ["{}", '{"n":1}']


def test_move_that_was_not_executed_is_repeated_as_a_batch(client: Driver, proxy: Proxy) -> None:
    proxy.turns_404_into_503 = True
    [response] = concurrently(client, [{"op": "move", "id": client.id("a"), "position": [1, 1]}])
    assert response["error"]["kind"] == "NotFound"
    assert [body.startswith(b'{"move"') for _, body in proxy.writes] == [True]


def test_live_and_expiring_moves_are_requests(client: Driver, proxy: Proxy) -> None:
    move = {"op": "move", "position": [1, 1], "upsert": True}
    options = [{"mode": "live"}, {"ttl": 100}, {}]
    moves = [{**move, "id": client.id(str(n)), **it} for n, it in enumerate(options)]
    assert concurrently(client, moves) == [{}] * 3
    assert len(proxy.writes) == 2


def test_lost_result_of_a_fast_write_is_unknown(client, proxy):
    client.connect(proxy.address, discover=False, mode="fast")
    proxy.loses_results = True
    [response] = concurrently(client, [{"op": "put", "id": client.id("a"), "value": "x"}])
    assert (response["error"]["kind"], proxy.writes) == ("OutcomeUnknown", [])


@pytest.mark.parametrize("fault", [{"has_sockets": False}, {"ends_pipelines": True}], ids=str)
def test_writes_that_the_node_has_not_read_become_requests(client, proxy, fault):
    client.connect(proxy.address, discover=False, resendWindowMs=0)
    vars(proxy).update(fault)
    assert concurrently(client, increments(client)) == [{"ok": 1}] * 10
    assert len(proxy.writes) == 10


def test_setting_turns_the_pipeline_off(client, proxy):
    client.connect(proxy.address, discover=False, pipeline=False)
    assert concurrently(client, increments(client)) == [{"ok": 1}] * 10
    assert len(proxy.writes) == 10


def test_calls_near_their_deadline_do_not_wait_for_a_handshake(client, proxy):
    client.connect(proxy.address, discover=False, attemptTimeoutMs=100_000)
    assert concurrently(client, increments(client, 1)) == [{"ok": 1}]
    assert len(proxy.writes) == 1
