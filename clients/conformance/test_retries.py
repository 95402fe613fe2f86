"""The retry rules, with a proxy that loses requests and responses."""

import pytest

from nodes import eventually, free_port
from proxy import (
    bad_gateway,
    forward,
    lose_request,
    lose_response,
    lose_response_during,
    problem,
    withhold_response,
)

UNCERTAIN = {
    "lost_response": lose_response,
    "lost_request": lose_request,
    "executed_504": problem(504, is_executed=True),
    "bad_gateway": bad_gateway,
}


@pytest.fixture
def connect(driver, proxy):
    def connect(**settings):
        driver.connect(proxy.address, discover=False, **settings)
        return driver

    return connect


@pytest.mark.parametrize("fault", UNCERTAIN)
def test_uncertain_increment_is_resent_and_counts_once(connect, proxy, fault):
    client = connect()
    proxy.script.extend([UNCERTAIN[fault]] * 2)
    assert [client.increment(id=client.id("a")) for _ in range(2)] == [1, 2]
    first, second, third, other = proxy.writes
    assert first == second == third and first[0] != other[0]


def test_each_safe_write_applies_once_after_a_lost_response(connect, proxy):
    client = connect()
    a, b, c = map(client.id, "abc")
    increments = [{"op": "increment", "id": id, "ttl": 1000} for id in (a, b)]
    for op, number in [("transaction", 1), ("batch", 2)]:
        proxy.script.append(lose_response)
        assert [it["number"] for it in client.call(op, operations=increments)] == [number] * 2
    proxy.script.append(lose_response)
    assert client.put(id=c, value="x", mustNotExist=True) == client.get(id=c)["version"]
    proxy.script.extend([forward, lose_response])
    client.update(id=c, append="y")
    assert [client.get(id=id)["value"] for id in (a, b, c)] == ["2", "2", "xy"]
    assert len(proxy.writes) == 8 and proxy.writes[::2] == proxy.writes[1::2]


def test_read_is_retried_after_any_fault(connect, proxy):
    client = connect(resendWindowMs=0)
    client.put(id=client.id("a"), value="x")
    proxy.script.extend([*UNCERTAIN.values(), problem(503)])
    assert client.get(id=client.id("a"))["value"] == "x"
    assert not proxy.script


def test_fast_write_is_retried_only_if_it_was_not_executed(connect, proxy):
    client = connect(mode="fast")
    proxy.script.extend([problem(503), lose_response])
    assert client.fails("put", id=client.id("a"), value="x")["kind"] == "OutcomeUnknown"
    assert len(proxy.writes) == 2


def test_conditional_write_of_a_fast_client_is_safe(connect, proxy):
    client = connect(mode="fast")
    proxy.script.append(lose_response)
    client.put(id=client.id("a"), value="x", mustNotExist=True)
    assert len(proxy.writes) == 2


def test_without_a_window_only_a_versioned_write_is_resent(connect, proxy):
    client = connect(resendWindowMs=0)
    id = client.id("a")
    proxy.script.append(lose_response)
    assert client.fails("increment", id=id)["kind"] == "OutcomeUnknown"
    found = client.get(id=id)
    assert (found["value"], len(proxy.writes)) == ("1", 1)
    proxy.script.append(lose_response)
    assert client.put(id=id, value="2", ifVersion=found["version"]) == client.get(id=id)["version"]


def test_timed_out_attempt_uses_up_the_window(connect, proxy):
    client = connect(attemptTimeoutMs=500, resendWindowMs=400)
    proxy.script.append(withhold_response)
    assert client.fails("increment", id=client.id("a"))["kind"] == "OutcomeUnknown"
    eventually(lambda: len(proxy.writes), 1)


def test_batch_that_writes_an_id_twice_is_not_resent(connect, proxy):
    client = connect()
    proxy.script.append(lose_response)
    operations = [{"op": "increment", "id": client.id("a")}] * 2
    assert client.fails("batch", operations=operations)["kind"] == "OutcomeUnknown"
    assert len(proxy.writes) == 1


def test_refusal_after_an_uncertain_attempt_is_unknown(connect, proxy):
    client = connect()
    put = {"id": client.id("a"), "value": "x", "mustNotExist": True}
    client.put(**put)
    proxy.script.append(lose_request)
    assert client.fails("put", **put)["kind"] == "OutcomeUnknown"
    proxy.script.append(lose_request)
    [result] = client.batch(operations=[{"op": "put", **put}])
    assert result["error"]["kind"] == "OutcomeUnknown"
    proxy.script.append(problem(503))
    assert client.fails("put", **put)["kind"] == "PreconditionFailed"


def test_update_is_not_repeated_when_its_key_is_forgotten(connect, proxy):
    client = connect()
    id = client.id("a")
    client.put(id=id, value="")
    touches = [{"touch": {"id": id, "ttl": 0}}] * 8
    proxy.script.extend([forward, lose_response_during(lambda: proxy.node.write("batch", touches))])
    assert client.fails("update", id=id, append="x")["kind"] == "OutcomeUnknown"
    assert client.get(id=id)["value"] == "x"


@pytest.mark.parametrize(("path", "requests", "size"), [("batch", 1, 130), ("transaction", 5, 64)])
def test_increment_whose_key_is_forgotten_counts_once_and_is_unknown(
    connect, proxy, path, requests, size
):
    client = connect()
    increment = {"op": "increment", "id": client.id("a")}
    call = increment if path == "batch" else {"op": path, "operations": [increment]}
    client.call(**call)

    def evict_key():
        for _ in range(requests):
            proxy.node.write(path, [{"increment": {"id": increment["id"]}}] * size)

    # The injected refusal ends the call before its window does.
    proxy.script.extend([lose_response_during(evict_key), forward, problem(412)])
    assert client.fails(**call)["kind"] == "OutcomeUnknown"
    assert len(proxy.writes) == 4
    assert client.get(id=increment["id"])["value"] == str(2 + requests * size)


def test_lost_write_of_a_busy_object_is_resent_if_no_key_was_forgotten(connect, proxy):
    client = connect()
    id = client.id("a")
    touches = [{"touch": {"id": id, "ttl": 0}}] * 8
    proxy.node.write("batch", [{"put": {"id": id}}, *touches])
    proxy.script.extend([forward, lose_request, forward, problem(412)])
    client.update(id=id, append="by its version")
    proxy.script.extendleft([forward, lose_request])
    client.put(id=id, value="by the previous key")
    assert len(proxy.writes) == 4


def test_deadline_tells_not_done_from_unknown(connect, proxy):
    client = connect(timeoutMs=1000)
    overloaded = problem(429, retry_after=60)
    proxy.script.append(overloaded)
    assert client.fails("increment", id=client.id("a"))["kind"] == "Unavailable"
    assert len(proxy.writes) == 1
    proxy.script.extend([lose_request, overloaded])
    assert client.fails("increment", id=client.id("a"))["kind"] == "OutcomeUnknown"


def test_dead_address_is_unavailable_or_passed_over(driver, group):
    dead = f"127.0.0.1:{free_port()}"
    driver.connect(dead, timeoutMs=200)
    assert driver.fails("get", id="a")["kind"] == "Unavailable"
    assert driver.fails("view", prefix="a")["kind"] == "Unavailable"
    driver.connect(dead, group.address, mode="fast", discover=False)
    assert driver.put(id=driver.id("a"), value="x")


def test_deadline_reports_the_last_refusal_and_not_the_attempt_that_it_cut_short(driver, proxy):
    driver.connect(proxy.address, discover=False, timeoutMs=1500)
    limits = []

    def withhold(exchange):
        limits.append(int(exchange.headers["nomad-timeout"]))
        withhold_response(exchange)

    proxy.script.extend([problem(503), withhold])
    error = driver.fails("get", id=driver.id("a"))
    assert (error["kind"], "injected" in error["message"]) == ("Unavailable", True)
    assert 0 < limits[0] < 1500
