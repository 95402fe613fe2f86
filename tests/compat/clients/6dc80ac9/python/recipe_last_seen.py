import time

from nomad_store import Client


def minutes_ago(store, id):
    """Returns None if the object has no position."""
    found = store.get(id)
    return found and found.position_time and round((time.time() - found.position_time) / 60)


with Client("localhost:8080") as store:
    store.move("truck:1", (1, 1), upsert=True, recorded_at=time.time() - 3600)
    store.move("truck:2", (5, 5), upsert=True)
    print([minutes_ago(store, f"truck:{number}") for number in [1, 2, 3]])
    print([hit.id for hit in store.nearby((0, 0), limit=1, prefix="truck:", max_age=300)])
