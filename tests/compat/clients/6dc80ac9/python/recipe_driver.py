from nomad_store import Client, PreconditionFailed, bind


def dispatch(store, point, seats):
    """Returns the id of the driver who takes the ride, or None."""
    where = bind("state = 'free' AND seats >= ?", seats)
    for hit in store.nearby(point, prefix="driver:", where=where, limit=5):
        try:
            store.patch(hit.id, {"state": "busy"}, if_=where)
            return hit.id
        except PreconditionFailed:
            continue  # Another dispatcher was quicker.


with Client("localhost:8080") as store:
    store.put("driver:ada", {"state": "busy", "seats": 4}, position=(1, 1))
    store.put("driver:bob", {"state": "free", "seats": 2}, position=(2, 1))
    store.put("driver:eve", {"state": "free", "seats": 6}, position=(3, 1))
    print([dispatch(store, (1, 1), seats) for seats in (4, 4, 1)])
