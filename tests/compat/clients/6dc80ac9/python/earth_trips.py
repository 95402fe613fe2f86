import time

from nomad_store import Circle, Client

with Client("localhost:8080") as store:
    store.put_history_rule("trams", subjects="tram:", retention=86400)
    now = time.time()
    for minutes_ago, lon in [(30, 13.40), (20, 13.40), (15, 13.41), (5, 13.41)]:
        store.move("tram:3", (lon, 52.5), upsert=True, recorded_at=now - 60 * minutes_ago)
    for part in store.trips("tram:3"):
        print(part.kind, round(part.distance))  # stop 0, trip 677, stop 0
    for visit in store.visits(prefix="tram:", area=Circle((13.40, 52.5), 100)):
        print(visit.id, round(visit.end - visit.start))  # tram:3 900
