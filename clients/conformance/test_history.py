"""The history of positions."""

import time

DAY_MS = 86_400_000


def test_track_spans_pages_and_an_erasure_spans_requests(client):
    name, van = client.prefix[:-1], client.id("van")
    rule = {"subjects": van, "retentionMs": 40 * DAY_MS, "minIntervalMs": 5000}
    assert client.putHistoryRule(name=name, **rule) is True
    now = int(time.time() // 10 - 1) * 10_000
    track = [
        [now - 39 * DAY_MS, [1.0, 1.0], None],
        [now - 3 * DAY_MS, [2.0, 1.0, 30.5], "fast"],
        [now + 1, [3.0, 1.0], None],
    ]
    for at, position, detail in [[now + 2000, [4, 1], None], *reversed(track)]:
        more = {"detail": detail} if detail else {}
        client.move(id=van, position=position, recordedAtMs=at, upsert=True, **more)

    assert client.history(id=van, startMs=0) == track
    assert client.history(id=van) == track[2:]
    assert client.history(id=van, startMs=track[1][0], endMs=now) == track[1:2]
    assert client.positionAt(id=van, atMs=now - 2 * DAY_MS) == track[1]
    assert client.positionAt(id=van, atMs=now) is None

    assert client.eraseHistory(id=van, endMs=now) == 2
    assert client.history(id=van, startMs=0) == track[2:]
    assert client.list(prefix=f"history:{van}/") != []
    assert client.list(prefix=f"history:{van}/", noHistory=True) == []
    assert [client.deleteHistoryRule(name=name) for _ in range(2)] == [True, False]


def test_samples_have_the_fields_of_their_own_patches(client):
    name, van = client.prefix[:-1], client.id("van")
    client.putHistoryRule(name=name, subjects=van, retentionMs=DAY_MS, fields=["speed", "on"])
    now = int(time.time() - 10) * 1000
    for at, patch in [[now, {"speed": 1.5, "on": True}], [now - 1000, {"driver": "Ana"}]]:
        client.move(id=van, position=[1, 1], recordedAtMs=at, upsert=True, patch=patch)

    assert client.historyFields(id=van) == [{}, {"speed": 1.5, "on": True}]
    assert client.deleteHistoryRule(name=name) is True


def test_forget_removes_an_object_and_its_history_and_can_be_repeated(client):
    name, van = client.prefix[:-1], client.id("van")
    client.putHistoryRule(name=name, subjects=van, retentionMs=DAY_MS)
    client.move(id=van, position=[1, 1], upsert=True)
    assert len(client.history(id=van, startMs=0)) == 1

    for _ in range(2):
        client.forget(id=van)

    assert client.history(id=van, startMs=0) == []
    assert client.list(prefix=van) == []
    assert client.deleteHistoryRule(name=name) is True
