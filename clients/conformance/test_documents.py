"""Runs the Python in the documents, and the fleet example."""

import json
import os
import re
import runpy
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import parse_qs, urlsplit

import httpx
import pytest

from nodes import BINARY, PATIENCE_S, ROOT, run_nomad, single_node
from nomad_store import Circle, Client, PermissionDenied, Position, Unauthenticated


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S)


@pytest.mark.parametrize("page", ["clients/README.md", "clients/python/README.md"])
def test_python_examples_run(page, earth, capsys):
    examples = blocks(page, "python")
    for example in examples:
        exec(example.replace("localhost:8080", earth.address), {})
    assert len(capsys.readouterr().out.splitlines()) >= len(examples) > 0


def run_recipe(function, group, capsys, broker=""):
    """Runs the recipe that defines `function`, checks its output, and returns that function."""
    programs, outputs = (blocks("docs/use/recipes.md", it) for it in ["python", "text"])
    recipes = zip(programs, outputs, strict=True)
    [(program, expected)] = [it for it in recipes if f"def {function}(" in it[0]]
    names = {}
    program = program.replace("localhost:4222", broker)
    exec(program.replace("localhost:8080", group.address), names)
    assert capsys.readouterr().out == expected
    return names[function]


def race(group, call):
    """Returns the results of `call(store, number)` for six clients that run at once."""

    def run(number):
        with Client(group.nodes[number % 3].address) as store:
            return call(store, number)

    with ThreadPoolExecutor(6) as pool:
        return list(pool.map(run, range(6)))


def test_lock_recipe_has_one_owner(group, capsys):
    try_lock = run_recipe("try_lock", group, capsys)
    assert race(group, lambda store, _: try_lock(store, "lock:race")).count(None) == 5


def test_lease_recipe_has_one_owner_and_fences_the_former(group, capsys):
    acquire = run_recipe("acquire", group, capsys)
    leases = race(group, lambda store, number: acquire(store, "lease:race", str(number), 60))
    assert [token for _, token in filter(None, leases)] == [1]
    with Client(group.address) as store:
        assert store.get("zone:weather").text == "rain"


def test_counter_recipe_allows_exactly_its_limit(group, capsys):
    allow = run_recipe("allow", group, capsys)
    assert sum(race(group, lambda store, _: allow(store, "race", now=0, limit=4))) == 4


def test_trade_recipe_sells_an_item_once(group, capsys):
    buy = run_recipe("buy", group, capsys)
    with Client(group.address) as store:
        for number in range(6):
            store.put(f"coins:{number}", "7")
        store.put("sale:ring", {"seller": "smith", "price": 7})
        results = race(group, lambda store, number: buy(store, "ring", str(number)))
        assert sorted(results) == ["bought"] + ["not for sale"] * 5
        winner = results.index("bought")
        coins = [store.get(f"coins:{it}").text for it in [*range(6), "smith"]]
        assert coins == ["0" if it == winner else "7" for it in range(7)]
        assert store.get("owner:ring").text == str(winner)


def test_driver_recipe_gives_each_driver_one_ride(group, capsys):
    dispatch = run_recipe("dispatch", group, capsys)
    with Client(group.address) as store:
        for x in range(4):
            store.put(f"driver:{x}", {"state": "free", "seats": 4}, position=(x, 2))
    rides = race(group, lambda store, _: dispatch(store, (0, 0), 3))
    assert sorted(filter(None, rides)) == [f"driver:{x}" for x in range(4)]


def test_driver_recipe_claims_a_driver_who_reports_meanwhile(group, capsys):
    dispatch = run_recipe("dispatch", group, capsys)

    class ReportAfterSearch(Client):
        def nearby(self, *arguments, **options):
            hits = [*super().nearby(*arguments, **options)]
            self.move("driver:kim", (2, 2), patch={"speed": 9})
            return hits

    with ReportAfterSearch(group.address) as store:
        store.put("driver:kim", {"state": "free", "seats": 9}, position=(1, 2))
        assert dispatch(store, (0, 0), 9) == "driver:kim"
        assert store.get("driver:kim").json == {"state": "busy", "seats": 9, "speed": 9}


def test_zone_recipe_includes_the_border(group, capsys):
    zone_of = run_recipe("zone_of", group, capsys)
    assert set(race(group, lambda store, _: zone_of(store, (4, 3)))) == {("tariff:centre", 5)}


def test_leaderboard_recipe_follows_concurrent_increments(group, capsys):
    leaders = run_recipe("leaders", group, capsys)
    race(group, lambda store, _: store.increment("rank:ada", 5, pointer="/score"))
    with Client(group.address) as store:
        assert leaders(store, 1) == [("rank:ada", 100)]


def test_last_seen_recipe_has_no_time_without_a_position(group, capsys):
    minutes_ago = run_recipe("minutes_ago", group, capsys)
    with Client(group.address) as store:
        store.put("truck:4", "")
        assert minutes_ago(store, "truck:4") is None


def test_chat_recipe_retains_concurrent_messages(group, capsys):
    say = run_recipe("say", group, capsys)
    race(group, lambda store, number: say(store, "ada", str(number)))
    with Client(group.address) as store:
        messages = store.within(Circle((2, 1), 2), prefix="chat:ada:", values=True)
        assert sorted(it.text for it in messages) == list("012345")


def test_bridge_recipe_delivers_to_jetstream(group, capsys, tmp_path):
    command = ["nats-server", "--jetstream", "--addr", "127.0.0.1", "--port", "-1", "-sd", tmp_path]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
        try:
            listening = next(line for line in server.stderr if "client connections on" in line)
            run_recipe("bridge", group, capsys, broker=listening.split()[-1])
        finally:
            server.kill()


@pytest.fixture
def link_node(tmp_path, monkeypatch):
    """A node with the keys and settings of the recipe's commands, in the current directory."""
    monkeypatch.chdir(tmp_path)
    run_nomad("network", "init", "secrets")
    [script] = blocks("docs/use/recipes.md", "sh")
    command = ["sh", "-ec", "nomad() { env; }\n" + script]
    exported = subprocess.check_output(command, env={"PATH": os.environ["PATH"]}, text=True)
    yield from single_node(tmp_path, dict(it.split("=", 1) for it in exported.splitlines()))


def test_link_recipe_reads_one_object_until_it_expires_or_is_revoked(link_node, capsys):
    follow_link = run_recipe("follow_link", link_node, capsys)
    admin = ["--url", f"https://{link_node.address}", "--network-key", "secrets/network.key"]
    run_nomad("put", "van:1", "parcels", "--at", "1,2", *admin)

    def customer(order, **options):
        fragment = parse_qs(urlsplit(follow_link(order, "van:1", 3, 4, **options)).fragment)
        assert fragment["id"] == ["van:1"] and fragment["to"] == ["3,4"]
        return Client(link_node.address, token=fragment["token"][0], ca="secrets/ca.crt")

    def position(store, id):
        with store.watch([id]) as events:
            return next(events).position

    with customer("order-1") as store:
        assert position(store, "van:1") == Position(1, 2)
        with pytest.raises(PermissionDenied):
            position(store, "van:10")
        with pytest.raises(PermissionDenied):
            store.get("van:1")
        with pytest.raises(PermissionDenied):
            store.move("van:1", (0, 0))
        with pytest.raises(PermissionDenied):
            list(store.history("van:1"))
        run_nomad("token", "revoke", "order-1", *admin)
        with pytest.raises(Unauthenticated):
            store.get("van:1")
    with customer("order-2", ttl=-3600) as store, pytest.raises(Unauthenticated):
        store.get("van:1")
    for id in ["van:*", "van:1 admin"]:
        with pytest.raises(ValueError):
            follow_link("order-3", id, 3, 4)


@pytest.fixture
def empty_earth(tmp_path):
    trackers = {"TRACKERS_OSMAND": "true", "TRACKERS_ATTRIBUTES": "attributes"}
    yield from single_node(tmp_path, {"NODE_WORLD_KIND": "earth", **trackers})


def test_delivery_company_prints_the_morning_of_its_readme(empty_earth):
    [expected] = blocks("examples/fleet/README.md", "text")
    command = [sys.executable, "-B", ROOT / "examples/fleet/fleet.py", empty_earth.address]
    printed = subprocess.check_output(command, text=True, timeout=PATIENCE_S)
    assert printed == expected.replace("localhost:8080", empty_earth.address)
    with Client(empty_earth.address) as store:
        assert [*store.list("order:")] == []
        assert [it.id for it in store.list("van:", where="state = 'free'")] == ["van:1", "van:2"]

    again = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert again.returncode == 1 and "a new `nomad dev --earth`" in again.stderr, again.stderr


def test_trucks_have_the_mileage_hours_and_alerts_of_their_true_routes(empty_earth):
    path = ROOT / "examples/fleet/trucks.py"
    example = runpy.run_path(path)
    command = [sys.executable, "-B", path, empty_earth.address]
    printed = subprocess.check_output(command, text=True, timeout=4 * PATIENCE_S)
    step_km, step = example["METRES_PER_REPORT"] / 1_000, example["REPORT_INTERVAL"]
    border_km = (example["BORDER_LON"] - example["DEPOT_LON"]) * example["METRES_PER_DEGREE"] / 1e3
    alerts = {"after-hours": [], "sos": []}
    for truck in "7", "8":
        tours = [it for it in example["tours"]() if it.truck == truck]
        reach_km = [it.outward_reports * step_km for it in tours]
        abroad_km = sum(2 * max(km - border_km, 0) for km in reach_km)
        found = re.findall(rf"device:{truck} has driven (\d+) km in country:(\w+)", printed)
        true_km = {"DE": 2 * sum(reach_km) - abroad_km} | ({"PL": abroad_km} if abroad_km else {})
        assert {country: int(km) for km, country in found} == pytest.approx(true_km, rel=0.05)
        assert sum(int(km) for km, _ in found) == pytest.approx(2 * sum(reach_km), rel=0.002)
        idle = sum(it.idle_reports for it in tours) * step.seconds // 60
        engine = idle + sum(2 * it.outward_reports for it in tours) * step.seconds // 60
        line = rf"{truck} has run its engine for {engine} minutes, and has idled for (\d+)\n"
        # With the jitter, a stop may end one report early.
        assert int(re.search(line, printed)[1]) == pytest.approx(idle, rel=0.05)
        for tour in tours:
            turn = tour.start + (tour.idle_reports + tour.outward_reports) * step
            alerts["sos"] += [("enter", truck, turn)] * tour.has_sos
            if tour.start.weekday() == 5:
                end = turn + tour.outward_reports * step
                alerts["after-hours"] += [("enter", truck, tour.start), ("exit", truck, end)]
    lines = [
        f"{trigger}: {kind} device:{truck} on {at:%A %Y-%m-%d at %H:%M}"
        for trigger, events in alerts.items()
        for kind, truck, at in events
    ]
    assert printed.splitlines()[-4:] == lines
    [shown] = blocks("examples/fleet/README.md", "console")
    assert printed.splitlines()[:3] == shown.splitlines()[1:4]
    for trigger in alerts:
        assert json.loads(empty_earth.get(f"/nomad/v1/triggers/{trigger}"))["waiting"] == 0


def test_fleet_of_the_manual_verifies_its_webhook_with_a_stock_library(earth):
    page = "docs/concepts/triggers.md"
    [program], [expected] = blocks(page, "python"), blocks(page, "text")
    assert len(program.splitlines()) <= 30
    command = [sys.executable, "-c", program.replace("localhost:8080", earth.address)]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE_S) == expected


def run_script(script, node):
    """Checks that the output has what the script's comments show, and returns their number."""
    prelude = f'nomad() {{ "{BINARY}" "$@" --url http://localhost:8080; }}\n'
    command = ["sh", "-ec", (prelude + script).replace("localhost:8080", node.address)]
    printed = subprocess.check_output(command, text=True, timeout=PATIENCE_S)
    expected = re.findall(r"^# (?:\.\. )?(.*)", script, re.M)
    assert all(line in printed for line in expected), printed
    return len(expected)


def test_alarm_of_the_manual_outlasts_the_next_report(empty_earth):
    [_, script] = blocks("docs/use/trackers.md", "sh")
    assert run_script(script, empty_earth) == 1


@pytest.fixture
def gateway(tmp_path):
    trackers = {"TRACKERS_OSMAND": "true", "TRACKERS_PREFIX": "van:"}
    yield from single_node(tmp_path, {"NODE_WORLD_KIND": "earth", **trackers})


def test_forwarded_position_fires_the_trigger_of_the_manual(gateway):
    [script, _] = blocks("docs/use/hardware.md", "sh")
    assert run_script(script, gateway) == 3


def test_phones_fire_the_trigger_of_the_manual(earth):
    [script, _] = blocks("docs/use/trackers.md", "sh")
    assert run_script(script, earth) == 3

    coords = {"latitude": 51.51, "longitude": -0.13}
    reports = {
        "osmand": {"device_id": "bob", "location": {"coords": coords}},
        "owntracks?id=eve": {"_type": "location", "lat": 51.51, "lon": -0.13},
    }
    for path, report in reports.items():
        url = f"http://{earth.address}/nomad/v1/trackers/{path}"
        httpx.post(url, json=report, trust_env=False).raise_for_status()
    with Client(earth.address) as store, store.events("arrivals") as events:
        assert {next(events).subject for _ in reports} == {"device:bob", "device:eve"}
