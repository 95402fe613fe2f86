"""The step `second`: a group that was alone with many objects gets a neighbour."""

import base64
import json
import random
import time

from nodes import Network, check, named, percentiles, persist

BATCH = 500
MEMBERS = 3


def fill(node, count):
    value = base64.b64encode(b"first").decode()
    for first in range(0, count, BATCH):
        puts = [{"put": {"id": f"old:{i}", "value": value}} for i in range(first, min(count, first + BATCH))]
        headers = {"content-type": "application/json", "nomad-mode": "safe"}
        _, _, body = persist(lambda: node.ask("POST", "/nomad/v1/batch", json.dumps({"operations": puts}), headers))
        codes = {result["status"] for result in json.loads(body)["results"]}
        check(codes <= {201, 204}, f"puts: {codes}")


def meet(network, count):
    first = [network.add() for _ in range(MEMBERS)]
    network.settle(1)
    fill(first[0], count)
    begun = time.monotonic()
    door = network.add()
    check(door.status()["group"] != first[0].status()["group"], "there is no second group")

    def create(name):
        once = named()
        return persist(lambda: door.object("PUT", name, "second", if_none_match="*", nomad_request_id=once))[0]

    def use(i):
        check(create(f"old:{i}") == 412, f"old:{i} was created a second time")
        check(persist(lambda: door.object("GET", f"old:{i}"))[2] == b"first", f"old:{i} is not read")
        check(create(f"new:{i}") == 201, f"new:{i} cannot be created")

    _, times = network.all(use, random.sample(range(count), min(count, network.args.samples)))
    total = lambda name: sum(node.figures()[name] for node in network.nodes)
    print(f"{len(times)} ids of the first group are refused and read, and as many created: {percentiles(times)}")
    print(f"{time.monotonic() - begun:.0f} s after the start of the second group; {total('nomad_overlay_published_total'):.0f} of {count} objects are published")
    check(not total("nomad_forks_total"), "objects had two homes")


def second(network):
    """A second group starts beside one with many objects: it makes no fork, and does not wait until these are published."""
    other = Network(network.args)
    other.env = {"NODE_MAXPEERS": MEMBERS}
    try:
        meet(other, 10 * network.args.objects)
    finally:
        other.stop()
    other.forget()
