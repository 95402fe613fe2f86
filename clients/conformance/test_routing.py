"""A client sends calls to the group that has the data."""

import json
import re

import pytest

from nodes import Node, eventually, free_port

SITES = [[2, 2], [8, 8]]


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    """Two groups of one node."""
    directory, overlay, nodes = tmp_path_factory.mktemp("network"), free_port(), []
    try:
        for x, y in SITES:
            settings = {"NODE_MAXPEERS": "1", "NODE_STORAGE_REPLICATIONFACTOR": "1"}
            settings |= {"NODE_POSITION_X": str(x), "NODE_POSITION_Y": str(y)}
            key = "BOOTSTRAP_PEERS" if nodes else "NODE_PORTS_OVERLAY"
            settings[key] = f"127.0.0.1:{overlay}" if nodes else str(overlay)
            nodes.append(Node(directory / str(x), settings))
            nodes[-1].start()
            nodes[-1].wait_until_ready()
        for node in nodes:
            eventually(lambda node=node: states(node), [("active", True)] * 2)
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def states(node):
    groups = json.loads(node.get("/nomad/v1/groups"))["groups"]
    return [(group["state"], group["slots"] > 0) for group in groups]


def served(nodes, operation):
    """Returns each node's number of requests whose operation starts like this."""
    pattern = rf'^nomad_requests_total{{edge="rest",operation="{operation}.*}} (\d+)$'
    texts = (node.get("/metrics").decode() for node in nodes)
    return [sum(map(int, re.findall(pattern, text, re.MULTILINE))) for text in texts]


def gets_calls(nodes, operation, call):
    """Returns which nodes get any of 20 calls."""
    before = served(nodes, operation)
    for _ in range(20):
        call()
    return [now > then for now, then in zip(served(nodes, operation), before, strict=True)]


def test_calls_go_to_the_home_and_queries_to_the_nearest_group(driver, network):
    near, far = driver.id("near"), driver.id("far")
    driver.connect(network[0].address)
    for id, site in zip([near, far], SITES, strict=True):
        driver.put(id=id, value="1", position=site)

    def reads(id):
        return gets_calls(network, "GET /nomad/v1/objects", lambda: driver.get(id=id))

    assert reads(far) == [True, False], "the first calls are not routed"
    eventually(lambda: reads(far), [False, True])
    assert reads(near) == reads(driver.id("absent")) == [True, False]
    for site, expected in zip(SITES, [[True, False], [False, True]], strict=True):
        nearby = lambda site=site: driver.nearby(position=site, limit=1)  # noqa: E731
        within = lambda site=site: driver.within(area={"circle": [*site, 1]})  # noqa: E731
        assert gets_calls(network, "GET /nomad/v1/nearby", nearby) == expected
        assert gets_calls(network, "POST /nomad/v1/within", within) == expected

    driver.move(id=near, position=SITES[0], mode="fast")
    assert reads(far) == [True, False], "a fast write is visible at once only at its node"


def test_fast_moves_go_to_the_home_on_request(driver, network):
    id = driver.id("far")
    driver.connect(network[0].address)
    driver.put(id=id, value="1", position=SITES[1])
    driver.connect(network[0].address, mode="fast", routeFast=True)

    def move():
        driver.move(id=id, position=SITES[1])

    eventually(lambda: gets_calls(network, "PUT /nomad/v1/", move), [False, True])


def test_homes_are_learned_from_a_pipeline(driver, network):
    ids = [driver.id(str(number)) for number in range(32)]
    driver.connect(network[0].address)
    driver.parallel(
        requests=[{"op": "put", "id": id, "value": "", "position": SITES[1]} for id in ids]
    )

    def reads():
        return driver.parallel(requests=[{"op": "get", "id": id} for id in ids])

    eventually(lambda: gets_calls(network, "PipelineOperation", reads), [False, True])


def test_nothing_is_routed_without_discovery(driver, network):
    id = driver.id("far")
    driver.connect(network[0].address, discover=False)
    driver.put(id=id, value="1", position=SITES[1])
    for _ in range(8):
        assert gets_calls(network, "GET /nomad/v1/objects", lambda: driver.get(id=id)) == [
            True,
            False,
        ]
