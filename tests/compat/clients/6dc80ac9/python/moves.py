import time

from nomad_store import Client, Move

with Client("localhost:8080") as store:
    now = time.time()
    store.move("bus:7", (2, 3), patch={"speed": 31}, ttl=600, upsert=True, recorded_at=now)
    late = store.report("bus:7", (1, 3), patch={"speed": 0}, recorded_at=now - 5)
    print(late.ignored, store.get("bus:7").json)  # True {'speed': 31}
    results = store.batch([Move("bus:7", (3, 3)), Move("bus:8", (4, 3), upsert=True)])
    print([result.ignored for result in results])  # [False, False]
