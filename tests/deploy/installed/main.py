"""Uses the installed wheel against the node at the given address."""

import sys

from nomad_store import Client

with Client(sys.argv[1]) as store:
    store.put("item:1", "a sword", position=(2, 3))
    store.put("item:2", "a shield", position=(9, 9))
    print(store.get("item:1").text)
    print([hit.id for hit in store.nearby((2, 2), radius=1.5)])
