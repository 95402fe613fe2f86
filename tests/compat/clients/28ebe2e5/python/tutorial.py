import sys
import time

from nomad_store import Around, Client, Delete, Increment, PreconditionFailed, Put

ADA, BOB = "player:ada", "player:bob"


def pick_up(player, item):
    try:
        store.transaction([Delete(f"item:{item}", must_exist=True), Put(f"owner:{item}", player)])
        print(player, "picks up the", item)
    except PreconditionFailed:
        print(player, "is too late")


def sell(item, seller, buyer, price):
    owner = store.get(f"owner:{item}")
    assert owner.text == seller
    store.transaction([
        Put(owner.id, buyer, if_version=owner.version),
        Increment(buyer, -price, pointer="/gold", min=0),
        Increment(seller, price, pointer="/gold"),
    ])
    print(buyer, "buys the", item, "in trade", store.increment("trades"))


with Client(sys.argv[1]) as store:
    store.put(ADA, {"gold": 50}, position=(1, 5))
    store.put(BOB, {"gold": 50}, position=(6, 6))
    store.put("item:sword", "sharp", position=(6, 5))

    with store.view(Around(ADA, 2)) as around, store.positions() as moves:
        for x in range(2, 6):
            moves.send(ADA, (x, 5))
            print(ADA, "walks to", x)
            time.sleep(0.5)
        while not {BOB, "item:sword"} <= around.keys():
            time.sleep(0.1)
        print(ADA, "sees", *sorted(around))

    pick_up(ADA, "sword")
    pick_up(BOB, "sword")
    sell("sword", ADA, BOB, price=30)

    store.put("item:torch", "burning", ttl=2)
    with store.view("item:torch") as items:
        while "item:torch" in items:
            time.sleep(0.1)
        print("the torch burns out")
