from nomad_store import Client, EditRefused


def allow(store, user, now, limit=3, window=60):
    """Pass time.time() as `now`."""
    try:
        store.increment(f"calls:{user}:{int(now // window)}", max=limit, ttl=2 * window)
        return True
    except EditRefused:
        return False


with Client("localhost:8080") as store:
    print([allow(store, "ada", now) for now in (0, 10, 20, 30, 60)])
