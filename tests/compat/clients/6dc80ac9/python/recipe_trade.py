from nomad_store import Client, Delete, EditRefused, Increment, PreconditionFailed, Put


def buy(store, item, buyer):
    sale = store.get(f"sale:{item}")
    if sale is None:
        return "not for sale"
    try:
        store.transaction([
            Delete(sale.id, if_version=sale.version),
            Increment(f"coins:{buyer}", -sale.json["price"], min=0),
            Increment(f"coins:{sale.json['seller']}", sale.json["price"]),
            Put(f"owner:{item}", buyer),
        ])
        return "bought"
    except PreconditionFailed:
        return "not for sale"  # It was sold or changed after the read.
    except EditRefused:
        return "too expensive"


with Client("localhost:8080") as store:
    store.batch([Put("coins:ada", "0"), Put("coins:bob", "10"), Put("coins:eve", "50")])
    store.put("sale:lamp", {"seller": "ada", "price": 30})
    for buyer in ("bob", "eve", "eve"):
        print(buyer, buy(store, "lamp", buyer))
    print([store.get(id).text for id in ("coins:ada", "coins:bob", "coins:eve", "owner:lamp")])
