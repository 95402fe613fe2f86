"""Triggers and their events."""

import json
import time

import pytest

from drivers import Driver
from nodes import eventually

SITE = json.dumps({"type": "Polygon", "coordinates": [[[1, 1], [3, 1], [3, 3], [1, 3], [1, 1]]]})


def create(client, **options):
    client.put(id=client.id("site:a"), value=SITE, contentType="application/geo+json")
    name, prefixes = client.prefix[:-1], {"subjects": client.id("v"), "fences": client.id("site:")}
    assert client.putTrigger(name=name, **prefixes, **options)["fenceCount"] == 1
    return name


@pytest.fixture
def trigger(client):
    name = create(client)
    yield name
    assert client.deleteTrigger(name=name) is True


def test_events_have_the_recorded_times_and_a_late_move_has_none(client, trigger):
    start = int(time.time() - 60) * 1000
    for offset, x in [(0, 0), (1000, 2), (500, 5), (2000, 2.5), (3001, 4)]:
        client.move(id=client.id("v"), position=[x, 2], upsert=True, recordedAtMs=start + offset)
    client.events(name=trigger)
    assert [event[1:] for event in client.nextEvents(count=2)] == [
        ["enter", client.id("v"), client.id("site:a"), start + 1000, 1],
        ["exit", client.id("v"), client.id("site:a"), start + 3001, 2],
    ]


def test_track_on_a_position_stream_has_all_its_events(client: Driver, trigger: str) -> None:
    times = [int(time.time() - 60) * 1000 + step for step in range(20)]
    for step, at in enumerate(times):
        client.send(id=client.id("v"), position=[2 + step % 2 * 3, 2], upsert=True, recordedAtMs=at)
    assert client.flush() == []
    client.events(name=trigger)
    events = [(event[1], event[4]) for event in client.nextEvents(count=len(times))]
    assert events == [*zip(["enter", "exit"] * 10, times, strict=True)]


def test_only_an_unfinished_page_is_delivered_again(client, group, trigger):
    for x in [2, 4, 2]:
        client.move(id=client.id("v"), position=[x, 2], upsert=True)
    client.events(name=trigger, pageSize=1, leaseMs=300)
    _, unfinished = client.nextEvents(count=2)
    state = f"/nomad/v1/triggers/{trigger}"
    eventually(lambda: json.loads(group.nodes[0].get(state))["waiting"], 2)
    client.events(name=trigger)
    again, last = client.nextEvents(count=2)
    assert (again, last[5]) == (unfinished, 3)


def enter(client, count):
    for number in range(count):
        client.move(id=client.id(f"v{number}"), position=[2, 2], upsert=True)


def test_short_jobs_go_on_where_the_last_one_has_stopped(client, trigger):
    enter(client, 6)
    subjects = []
    for count in 1, 2, 3:
        # A lease that is not ended would outlast the test.
        client.events(name=trigger, leaseMs=600_000)
        subjects += [event[2] for event in client.nextEvents(count=count)]
        client.closeEvents()
    assert sorted(subjects) == [client.id(f"v{number}") for number in range(6)]


def test_abandoned_iterator_acknowledges_all_events_but_its_last(client, group, trigger):
    enter(client, 4)
    state = f"/nomad/v1/triggers/{trigger}"
    eventually(lambda: json.loads(group.nodes[0].get(state))["waiting"], 4)
    client.events(name=trigger, leaseMs=600_000)
    *handled, last = client.nextEvents(count=3)
    client.leaveEvents()
    client.events(name=trigger)
    rest = client.nextEvents(count=2)
    assert last in rest
    assert not [event for event in handled if event in rest]


def test_slow_consumer_gets_no_event_that_another_one_has_taken(client, group, trigger):
    enter(client, 5)
    state = f"/nomad/v1/triggers/{trigger}"
    eventually(lambda: json.loads(group.nodes[0].get(state))["waiting"], 5)
    client.events(name=trigger, leaseMs=200)
    client.nextEvents(count=1)
    taken = []

    def take():
        taken.extend(json.loads(group.nodes[0].get(f"{state}/events?leaseMs=600000"))["events"])
        return len(taken)

    eventually(take, 5)
    client.move(id=client.id("v-later"), position=[2, 2], upsert=True)
    assert client.nextEvents(count=1)[0][2] == client.id("v-later")


def test_parked_subject_dwells_if_it_matches(client):
    name = create(client, where="busy = true", dwellMs=200)
    client.put(id=client.id("v1"), value='{"busy":false}', position=[2, 2])
    client.put(id=client.id("v2"), value='{"busy":true}', position=[2, 2])
    client.events(name=name)
    events = [event[1:3] for event in client.nextEvents(count=2)]
    assert events == [["enter", client.id("v2")], ["dwell", client.id("v2")]]
    assert [client.deleteTrigger(name=name) for _ in range(2)] == [True, False]


def test_refusals_have_their_kinds(client):
    assert client.fails("putTrigger", name="a b", subjects="a", fences="b")["kind"] == "Invalid"
    assert client.fails("putTrigger", name="a", subjects="", fences="b")["kind"] == "Invalid"
    client.events(name="absent")
    assert client.fails("nextEvents", count=1)["kind"] == "NotFound"


def test_consumer_goes_on_when_its_node_is_killed(together, group):
    def scenario(client):
        client.connect(*(node.address for node in group.nodes))
        name = create(client)
        client.move(id=client.id("v"), position=[2, 2], upsert=True)
        client.events(name=name, leaseMs=1000)
        [first] = client.nextEvents(count=1)
        yield group.nodes[0].kill
        move = {"id": client.id("v"), "position": [5, 2]}
        eventually(lambda: client.request("move", **move).get("error"), None)
        while (event := client.nextEvents(count=1)[0]) == first:
            pass
        assert (first[1], event[1], event[5]) == ("enter", "exit", 2)
        assert client.deleteTrigger(name=name) is True

    together(scenario)


def test_trigger_without_fences_reports_a_silent_subject_and_its_next_move(client):
    name, van = client.prefix[:-1], client.id("v")
    last_ms = int(time.time() - 3600) * 1000
    client.move(id=van, position=[1, 1], upsert=True, recordedAtMs=last_ms)
    assert client.putTrigger(name=name, subjects=van, silentMs=600_000)["fenceCount"] == 0
    client.events(name=name)
    assert client.nextEvents(count=1)[0][1:] == ["silent", van, None, last_ms + 600_000, 1]
    client.move(id=van, position=[1, 1])
    assert client.nextEvents(count=1)[0][1:3] == ["resumed", van]
    assert client.deleteTrigger(name=name) is True


def test_paired_fence_has_only_the_events_of_its_own_subject(client: Driver) -> None:
    name, order, own = client.prefix[:-1], client.id("order:1"), client.id("v2")
    fence = {"type": "Feature", "geometry": json.loads(SITE), "properties": {"courier": own}}
    client.put(id=order, value=json.dumps(fence), contentType="application/geo+json")
    prefixes = {"subjects": client.id("v"), "fences": client.id("order:")}
    client.putTrigger(name=name, **prefixes, pairBy="courier")
    enter(client, 3)
    client.move(id=own, position=[5, 5])
    client.events(name=name)
    events = [event[1:4] for event in client.nextEvents(count=2)]
    assert events == [["enter", own, order], ["exit", own, order]]
    assert client.deleteTrigger(name=name) is True


def test_alert_has_no_fence_and_its_events_carry_the_fields(client: Driver) -> None:
    name, van = client.prefix[:-1], client.id("v")
    client.putTrigger(name=name, subjects=van, where="speed > 100", fields=["speed", "note"])
    client.put(id=van, value='{"speed":120.5,"note":"late","driver":"Ana"}')
    client.patch(id=van, patch={"speed": 80, "note": "x" * 600})
    client.events(name=name)
    assert [client.nextEventWithFields() for _ in range(2)] == [
        dict(
            kind="enter",
            subject=van,
            fields={"speed": 120.5, "note": "late"},
            fieldsTruncated=False,
        ),
        dict(kind="exit", subject=van, fields={"speed": 80}, fieldsTruncated=True),
    ]
    assert client.deleteTrigger(name=name) is True


def test_alert_has_hours_and_a_condition_that_ends_it(client: Driver) -> None:
    name, van = client.prefix[:-1], client.id("v")
    alert = {"where": "speed > 25", "until": "speed < 22", "hours": "outside 06:00-19:00"}
    client.putTrigger(name=name, subjects=van, timeZone="+02:00", **alert)
    # 18:00 in that zone, two days ago.
    start = (int(time.time()) // 86_400 - 2) * 86_400_000 + 16 * 3_600_000
    times = [start + minutes * 60_000 for minutes in (59, 60, 61, 62, 63)]
    for at, speed in zip(times, [30, 30, 24, 30, 20], strict=True):
        client.move(id=van, position=[1, 1], upsert=True, recordedAtMs=at, patch={"speed": speed})
    client.events(name=name)
    events = [(event[1], event[4]) for event in client.nextEvents(count=2)]
    assert events == [("enter", times[1]), ("exit", times[4])]
    assert client.deleteTrigger(name=name) is True
