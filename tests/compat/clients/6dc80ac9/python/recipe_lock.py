from contextlib import suppress

from nomad_store import Client, PreconditionFailed


def try_lock(store, id, ttl=30):
    """Returns the version that unlocks it, or None if it is taken."""
    with suppress(PreconditionFailed):
        return store.put(id, "", must_not_exist=True, ttl=ttl)


def unlock(store, id, version):
    with suppress(PreconditionFailed):  # It has expired, and may have a new owner.
        store.delete(id, if_version=version)


with Client("localhost:8080") as store:
    version = try_lock(store, "lock:report")
    print(version is not None, try_lock(store, "lock:report"))
    unlock(store, "lock:report", version)
    print(store.get("lock:report"))
