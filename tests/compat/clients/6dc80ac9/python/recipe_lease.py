import time
from contextlib import suppress

from nomad_store import Check, Client, Increment, NotFound, PreconditionFailed, Put


def acquire(store, id, owner, ttl):
    """Returns the lease's version and the fencing token, or None if it is taken."""
    with suppress(PreconditionFailed):
        operations = [Put(id, owner, must_not_exist=True, ttl=ttl), Increment(f"{id}:token")]
        lease, token = store.transaction(operations)
        return lease.version, token.number


def renew(store, id, version, ttl):
    """Returns the lease's new version, or None if it has expired."""
    with suppress(PreconditionFailed, NotFound):
        return store.touch(id, ttl, if_version=version)


def write_fenced(store, id, version, operation):
    """Returns whether the lease still held, and so the write took effect."""
    with suppress(PreconditionFailed):
        store.transaction([Check(id, if_version=version), operation])
        return True
    return False


with Client("localhost:8080") as store:
    ada, ada_token = acquire(store, "lease:zone", "ada", ttl=30)
    print("ada writes:", write_fenced(store, "lease:zone", ada, Put("zone:weather", "sun")))
    ada = renew(store, "lease:zone", ada, ttl=1)

    while not (lease := acquire(store, "lease:zone", "bob", ttl=30)):  # Ada stops renewing.
        time.sleep(0.1)
    bob, bob_token = lease
    print("bob has a higher token:", bob_token > ada_token)
    print("bob writes:", write_fenced(store, "lease:zone", bob, Put("zone:weather", "rain")))
    print("ada writes:", write_fenced(store, "lease:zone", ada, Put("zone:weather", "snow")))
    store.delete("lease:zone", if_version=bob)
