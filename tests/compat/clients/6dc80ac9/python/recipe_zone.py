from nomad_store import Client


def put_zone(store, id, geometry, **properties):
    feature = {"type": "Feature", "geometry": geometry, "properties": properties}
    store.put(id, feature, content_type="application/geo+json")


def zone_of(store, point):
    """Returns the zone with the highest fee at a point, or None."""
    hits = store.intersects(point, prefix="tariff:", order_by="fee DESC", limit=1)
    return next(((hit.id, hit.sort_key) for hit in hits), None)


with Client("localhost:8080") as store:
    town = {"type": "Polygon", "coordinates": [[[0, 0], [6, 0], [6, 6], [0, 6], [0, 0]]]}
    put_zone(store, "tariff:town", town, fee=2)
    put_zone(store, "tariff:centre", {"type": "Point", "coordinates": [3, 3]}, radius=1, fee=5)
    print([zone_of(store, point) for point in [(3, 3.5), (1, 1), (8, 8)]])
