"""Conditions on values."""

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from drivers import Driver
from nodes import Group, Node, eventually
from proxy import Proxy, lose_response

Json = dict[str, Any]

FREE = '{"n":1,"state":"free & near"}'
# The characters that a query string has to escape.
IS_FREE = {"if": "state = 'free & near' AND n < 1e+1"}
IS_BUSY = {"if": "state = 'busy'"}
EDITS: list[Json] = [
    {"op": "patch", "patch": {"n": 2}},
    {"op": "increment", "pointer": "/n"},
    {"op": "touch", "ttl": 1000},
    {"op": "delete"},
]
PUT: Json = {"op": "put", "value": "{}"}


def on_free_objects(client: Driver, operations: list[Json]) -> list[Json]:
    """Gives each operation a new object of its own."""
    operations = [{**it, "id": client.id(it["op"])} for it in operations]
    client.batch(operations=[{"op": "put", "id": it["id"], "value": FREE} for it in operations])
    return operations


def versions(client: Driver, operations: list[Json]) -> list[str | None]:
    gets = [{"op": "get", "id": it["id"]} for it in operations]
    return [it.get("object", {}).get("version") for it in client.batch(operations=gets)]


def all_differ(before: list[str | None], after: list[str | None]) -> bool:
    return all(old != new for old, new in zip(before, after, strict=True))


@contextmanager
def reporting(node: Node, id: str) -> Iterator[None]:
    """Sends reports without a pause. Each one changes the object's version."""
    is_done = threading.Event()

    def report() -> None:
        count = 0
        while not is_done.is_set():
            count += 1
            node.write("batch", [{"move": {"id": id, "x": 1, "y": 1, "patch": {"reports": count}}}])

    with ThreadPoolExecutor(1) as pool:
        reporter = pool.submit(report)
        try:
            yield
        finally:
            is_done.set()
        reporter.result()


def test_one_claim_succeeds_while_reports_change_the_version(client: Driver, group: Group) -> None:
    courier = client.id("courier")
    version = client.put(id=courier, value=FREE)
    claims = [
        {"op": "patch", "id": courier, "patch": {"state": "busy", "order": order}}
        for order in range(8)
    ]
    with reporting(group.nodes[0], courier):
        eventually(lambda: client.get(id=courier)["version"] != version, True)
        assert client.fails(**claims[0], ifVersion=version)["kind"] == "PreconditionFailed"
        responses = client.parallel(requests=[it | IS_FREE for it in claims])
    [winner] = [order for order, it in enumerate(responses) if "ok" in it]
    assert {it["error"]["kind"] for it in responses if "error" in it} == {"PreconditionFailed"}
    assert json.loads(client.get(id=courier)["value"])["order"] == winner


def test_write_applies_only_if_the_value_matches(client: Driver) -> None:
    writes = on_free_objects(client, [*EDITS, PUT])
    before = versions(client, writes)
    for write in writes:
        assert client.fails(**write, **IS_BUSY)["kind"] == "PreconditionFailed"
        absent = {**write, "id": client.id("absent")}
        assert client.fails(**absent, **IS_FREE)["kind"] == "PreconditionFailed"
        stale = f"{1:016x}-{1:016x}"
        assert client.fails(**write, **IS_FREE, ifVersion=stale)["kind"] == "PreconditionFailed"
    assert versions(client, writes) == before
    for write in writes:
        client.call(**write, **IS_FREE)
    assert all_differ(before, versions(client, writes))


def test_batch_sends_conditions_in_forms_that_older_nodes_refuse(
    driver: Driver, proxy: Proxy
) -> None:
    driver.connect(proxy.address, discover=False)
    edits = on_free_objects(driver, EDITS)
    before = versions(driver, edits)
    refused = driver.batch(operations=[it | IS_BUSY for it in edits])
    assert [it["error"]["kind"] for it in refused] == ["PreconditionFailed"] * len(edits)
    sent = json.loads(proxy.writes[-1][1])["operations"]
    assert [name for it in sent for name in it] == ["patch", "increment", "touch", "deleteIf"]
    assert versions(driver, edits) == before

    assert not [
        it for it in driver.batch(operations=[it | IS_FREE for it in edits]) if "error" in it
    ]
    assert all_differ(before, versions(driver, edits))

    proxy.writes.clear()
    for operation in PUT, {"op": "get"}:
        conditional = {**operation, "id": driver.id("a"), **IS_FREE}
        assert driver.fails("batch", operations=[conditional])["kind"] == "Invalid"
    assert proxy.writes == []


def test_transaction_commits_only_if_all_values_match(client: Driver) -> None:
    writes = on_free_objects(client, [*EDITS, PUT])
    reads = on_free_objects(client, [{"op": "get"}, {"op": "check"}])
    operations = [it | IS_FREE for it in writes + reads]
    before = versions(client, writes)
    for index, operation in enumerate(operations):
        failing = [it | IS_BUSY if it is operation else it for it in operations]
        error = client.fails("transaction", operations=failing)
        assert (error["kind"], error["operation"]) == ("PreconditionFailed", index)
    assert versions(client, writes) == before
    assert client.transaction(operations=operations)[len(writes)]["object"]["value"] == FREE
    assert all_differ(before, versions(client, writes))


def test_empty_or_malformed_condition_is_invalid(client: Driver) -> None:
    [delete] = on_free_objects(client, [{"op": "delete"}])
    for text in "", "state =":
        conditional = delete | {"if": text}
        assert client.fails(**conditional)["kind"] == "Invalid"
        assert client.fails("transaction", operations=[conditional])["kind"] == "Invalid"
        assert client.batch(operations=[conditional])[0]["error"]["kind"] == "Invalid"
    assert client.get(id=delete["id"])["value"] == FREE


def test_conditional_write_of_a_fast_client_is_resent_as_safe(driver: Driver, proxy: Proxy) -> None:
    driver.connect(proxy.address, discover=False)
    writes = on_free_objects(driver, [PUT, {"op": "delete"}])
    driver.connect(proxy.address, discover=False, mode="fast")
    for write in writes:
        # The value no longer matches at the second attempt, which gets the first one's result.
        proxy.script.append(lose_response)
        assert driver.call(**write, **IS_FREE)
