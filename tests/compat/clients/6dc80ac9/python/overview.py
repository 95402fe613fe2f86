from nomad_store import Client

with Client("localhost:8080") as store:
    store.put("player:ada", {"hp": 10}, position=(2, 3))
    store.increment("visits")
    print([hit.id for hit in store.nearby((2, 2), radius=1.5)])
