"""Nodes are killed under the clients, which know only the killed node's address."""

from concurrent.futures import ThreadPoolExecutor

from nodes import eventually

CONCURRENCY = 5


def test_1000_increments_count_exactly_while_nodes_are_killed(together, group):
    def scenario(client):
        id, numbers = client.id("counter"), []

        def increment_until(total):
            while len(numbers) < total:
                responses = client.parallel(requests=[{"op": "increment", "id": id}] * CONCURRENCY)
                assert all("ok" in response for response in responses), responses
                numbers.extend(response["ok"] for response in responses)

        with ThreadPoolExecutor(1) as background:
            for node, total in zip(group.nodes, [330, 660, 1000], strict=True):
                client.connect(node.address)
                increment_until(len(numbers) + CONCURRENCY)
                yield lambda: None
                running = background.submit(increment_until, total)
                started = len(numbers)
                eventually(lambda: len(numbers) > started or running.done(), True)  # noqa: B023
                yield node.kill
                yield group.restore
                running.result()
        assert sorted(numbers) == list(range(1, 1001))
        assert client.get(id=id)["value"] == "1000"

    together(scenario)


def test_streams_go_on_when_their_node_is_killed(together, group):
    def scenario(client):
        me, stays, goes, comes = map(client.id, ["me", "stays", "goes", "comes"])
        client.connect(group.address)
        for id in (me, stays, goes):
            client.put(id=id, value="", position=[1, 1])
        client.view(area={"around": [me, 2]}, prefix=client.prefix)
        client.watch(ids=[comes])
        client.next_event("snapshotEnd")
        client.send(id=stays, position=[1, 2])
        client.flush()
        eventually(lambda: client.shown("position"), {"stays": [1, 2], "goes": [1, 1]})

        yield group.nodes[0].kill
        assert client.get(id=me)
        client.delete(id=goes)
        client.put(id=comes, value="", position=[2, 2])
        client.send(id=stays, position=[2, 1])
        assert client.flush() == []
        expected = {stays: [2, 1], comes: [2, 2]}
        eventually(lambda: {e["id"]: e["position"] for e in client.entries()["entries"]}, expected)
        client.next_event("disconnected")
        assert client.next_event("put")["id"] == comes

        yield group.restore
        eventually(lambda: client.shown("position"), {"stays": [2, 1], "comes": [2, 2]})

    together(scenario)
