from nomad_store import Client, bind


def leaders(store, count, league=None):
    where = league and bind("league = ?", league)
    best = store.list("rank:", where=where, order_by="score DESC", page_size=count)
    return [(item.id, item.sort_key) for item in best]


with Client("localhost:8080") as store:
    for name, league, points in [("ada", "gold", 70), ("bob", "iron", 90), ("eve", "gold", 40)]:
        store.put(f"rank:{name}", {"league": league, "score": points})
    store.increment("rank:eve", 45, pointer="/score")
    print(leaders(store, 2))
    print(leaders(store, 2, "gold"))
