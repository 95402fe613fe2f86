"""A discovered address is used only for the network that the client first reached.

The client is given a tunnel to one network. That advertises an address at which the client's
machine may have another network. Both are standalone and have the default name, so neither a
network id nor a name tells them apart.
"""

import json
import math
import subprocess

import pytest

import nomad_store as nomad
from nodes import BINARY, PATIENCE_S, eventually, free_port, run_nomad, single_node
from nomad_store import _transport
from relay import Relay

DROPS = 2
"""A tunnel that is cut returns after dropping this many connections. The client has then tried
the advertised address."""


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    yield from single_node(tmp_path_factory.mktemp("own"), {"NODE_PORTS_STORAGE": str(free_port())})


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    yield from single_node(tmp_path_factory.mktemp("other"), {})


@pytest.fixture
def advertised(other):
    """The address that `own` advertises. At first it leads to `other`."""
    relay = Relay(other.port)
    yield relay
    relay.stop()


@pytest.fixture
def tunnel(own, advertised):
    relay = Relay(own.port)
    relay.rewrites[own.address] = advertised.address
    yield relay
    relay.stop()


def connect_directly(node):
    return nomad.Client(node.address, discover=False, timeout=PATIENCE_S)


def stored(node, prefix):
    with connect_directly(node) as store:
        return {item.id.removeprefix(prefix) for item in store.list(prefix=prefix)}


def put_directly(node, id, value):
    with connect_directly(node) as store:
        store.put(id, value)


def test_put_does_not_fail_over_to_another_network(driver, tunnel, own, other):
    driver.connect(tunnel.address)
    driver.put(id=driver.id("before"), value="")
    tunnel.cut(drops=DROPS)
    driver.put(id=driver.id("after"), value="")
    assert stored(other, driver.prefix) == set()
    assert stored(own, driver.prefix) == {"before", "after"}


def test_watch_does_not_resume_in_another_network(driver, tunnel, own, other):
    id = driver.id("a")
    driver.connect(tunnel.address)
    driver.watch(ids=[id], values=True)
    driver.next_event("snapshotEnd")
    put_directly(other, id, "other")
    tunnel.cut(drops=DROPS)
    put_directly(own, id, "own")
    assert driver.next_event("enter", "put")["value"] == "own"


def test_position_stream_does_not_reconnect_to_another_network(driver, tunnel, own, other):
    driver.connect(tunnel.address)
    driver.send(id=driver.id("before"), position=[1, 1], upsert=True)
    assert driver.flush() == []
    tunnel.cut(drops=DROPS)
    driver.send(id=driver.id("after"), position=[1, 1])
    assert driver.flush() == []
    assert stored(other, driver.prefix) == set()
    assert stored(own, driver.prefix) == {"before", "after"}


def test_address_in_use_is_left_when_another_network_takes_it(
    driver, tunnel, advertised, own, other
):
    advertised.cut(port=own.port)
    driver.connect(tunnel.address)
    driver.put(id=driver.id("before"), value="")
    tunnel.cut(drops=math.inf)
    driver.put(id=driver.id("failover"), value="")

    tunnel.cut()
    advertised.cut(port=other.port)
    driver.put(id=driver.id("after"), value="")
    assert stored(other, driver.prefix) == set()
    assert stored(own, driver.prefix) == {"before", "failover", "after"}


def test_address_that_another_network_takes_right_after_the_check_is_not_used(
    driver, tunnel, advertised, own, other
):
    advertised.cut(port=own.port)
    advertised.port_after_check = other.port
    driver.connect(tunnel.address)
    driver.put(id=driver.id("before"), value="")
    tunnel.cut(drops=DROPS)
    driver.put(id=driver.id("after"), value="")
    assert advertised.port == other.port
    assert stored(other, driver.prefix) == set()
    assert stored(own, driver.prefix) == {"before", "after"}


def test_routing_to_an_address_ends_when_another_network_takes_it(
    driver, tunnel, advertised, own, other
):
    def is_routed():
        driver.parallel(requests=[{"op": "get", "id": driver.id("absent")}] * 4)
        return b"GET /nomad/v1/objects/" in advertised.requests

    advertised.cut(port=own.port)
    driver.connect(tunnel.address)
    eventually(is_routed, True)

    advertised.cut(port=other.port)
    # The first of these are requests, and the others open a pipeline.
    names = {str(number) for number in range(16)}
    puts = [{"op": "put", "id": driver.id(name), "value": ""} for name in names]
    responses = driver.parallel(requests=puts)
    assert stored(other, driver.prefix) == set()
    assert stored(own, driver.prefix) == names, responses


def test_client_with_a_token_fails_over_within_a_secure_network(driver, secure, secrets, tmp_path):
    grant = ["--grant", "admin", "--network-key", secrets / "network.key"]
    (tmp_path / "token").write_text(run_nomad("token", "create", "test", *grant))
    credentials = {"caFile": str(secrets / "ca.crt"), "tokenFile": str(tmp_path / "token")}
    tunnel = Relay(secure.port)
    try:
        driver.connect(tunnel.address, **credentials)
        driver.put(id=driver.id("a"), value="before")
    finally:
        tunnel.stop()
    assert driver.get(id=driver.id("a"))["value"] == "before"
    driver.watch(ids=[driver.id("a")])
    driver.next_event("snapshotEnd")


def test_python_client_learns_no_address_from_another_network(
    tunnel, advertised, other, monkeypatch
):
    """The given address itself comes to lead elsewhere. The drivers cannot shorten the interval."""
    monkeypatch.setattr(_transport, "DISCOVERY_INTERVAL_S", 0)
    tunnel.rewrites[other.address] = advertised.address
    with nomad.Client(tunnel.address, timeout=PATIENCE_S) as store:
        store.get("a")
        tunnel.cut(port=other.port)
        store.get("a")
        store.get("a")
        tunnel.cut(drops=2 * DROPS)
        store.get("a")
    assert b"/nomad/v1/objects/" not in advertised.requests


def test_bench_does_not_load_a_storage_listener_of_another_network(tunnel, advertised, own, other):
    def storage(node):
        return json.loads(node.get("/nomad/v1/status"))["members"][0]["storage"]

    def bench(listener, prefix):
        advertised.cut(port=int(listener.rpartition(":")[2]))
        command = [BINARY, "bench", "--protocol", "grpc", "--url", f"http://{tunnel.address}"]
        command += ["--preload", "--keys", "1", "--key-prefix", prefix, "--mode", "safe"]
        command += ["--mix", "get=1", "--warmup", "0s", "--duration", "100ms"]
        return subprocess.run(command, env={}, capture_output=True, text=True, timeout=PATIENCE_S)

    tunnel.rewrites = {storage(own): advertised.address}
    result = bench(storage(own), "accepted")
    assert stored(own, "accepted"), result
    result = bench(storage(other), "refused")
    assert stored(other, "refused") == set()
    assert result.returncode != 0
