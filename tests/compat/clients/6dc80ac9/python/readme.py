from nomad_store import Around, Client, Increment

with Client("localhost:8080") as store:  # any one node; it finds the others
    store.put("player:ada", {"hp": 10}, position=(2, 3))
    store.increment("gold:ada", 50)
    store.transaction([Increment("gold:ada", -30, min=0), Increment("gold:bob", 30)])
    store.update("log", lambda old: (old.json if old else []) + ["paid"])
    with store.view(Around("player:ada", 5)) as around:
        print(sorted(around))
