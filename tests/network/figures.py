"""The step `figures`: how long requests take, by where their object lives, and what the overlay sends meanwhile. One table for the notes."""

import json
import os
import random
import re
import subprocess
import time

from nodes import Network, check, named, persist, published, quantile

VALUE = os.urandom(1024)
# For how long the bytes of the overlay are counted.
LOOK = 30
CLIENTS = 16


def cell(ask, items, ends=(200, 201, 204)):
    """One request for each item, one after the other. Returns p50 and p95 in ms."""
    times = []
    for item in items:
        start = time.monotonic()
        answer = ask(item)
        times.append(time.monotonic() - start)
        check(answer[0] in ends, f"{item}: {answer[0]} {answer[2][:200]!r}")
    return f"{quantile(times, 50) * 1000:.1f} / {quantile(times, 95) * 1000:.1f}"


def row(name, cells):
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


class Places:
    """Objects of one group, and the nodes that they look different from."""

    def __init__(self, network):
        self.network, self.made = network, 0
        group = network.groups[0]
        self.home = network.of_group(group)
        self.others = [node for node in network.running() if node not in self.home]
        self.ids = {node.status()["nodeId"]: node for node in self.home}

    def fresh(self):
        """Creates objects that no node of another group has heard of."""
        names = [f"figure:{self.made + i}" for i in range(self.network.args.samples)]
        self.made += len(names)
        self.network.all(lambda name: persist(lambda: self.home[0].object("PUT", name, VALUE)), names)
        return names

    def replicas(self, name):
        code, _, body = self.home[0].ask("GET", f"/nomad/v1/objects/{name}/location")
        check(code == 200, f"{name} cannot be located: {code}")
        return [self.ids[replica["nodeId"]] for replica in json.loads(body)["replicas"]]

    def table(self):
        """One row for each place, one column for each kind of request. Each request is for another object."""
        row("ms, p50 / p95", ["get fast", "get safe", "put fast", "put safe"])
        row("---", ["---"] * 4)
        def at_home(name):
            return random.choice(self.replicas(name))
        def in_group(name):
            return random.choice([node for node in self.home if node not in self.replicas(name)] or self.home)
        def elsewhere(_):
            return random.choice(self.others)
        def after_one(name):
            node = random.choice(self.others)
            persist(lambda: node.object("GET", name))
            return node
        places = [("at home, on a replica", at_home), ("at home, on another member", in_group)]
        places += [("in another group", elsewhere), ("in another group that has found it before", after_one)]
        for title, door in places:
            cells = []
            for method, mode in [("GET", "fast"), ("GET", "safe"), ("PUT", "fast"), ("PUT", "safe")]:
                names = self.fresh()
                doors = dict(zip(names, self.network.all(door, names)[0]))
                published(self.network)
                body = VALUE if method == "PUT" else None
                cells.append(cell(lambda name: doors[name].object(method, name, body, mode), names))
            row(title, cells)
        absent = lambda mode: lambda name: random.choice(self.others).object("GET", name, mode=mode)
        names = [f"absent:{i}" for i in range(2 * self.network.args.samples)]
        cells = [cell(absent("fast"), names[::2], (404,)), cell(absent("safe"), names[1::2], (404,))]
        row("of an id that there is not", cells + ["", ""])


def creates(network):
    """Creates, through any node, of ids that were never used."""
    create = lambda mode: lambda name: random.choice(network.running()).object("PUT", name, VALUE, mode, if_none_match="*")
    names = lambda: [f"new:{named()}" for _ in range(network.args.samples)]
    return ["", "", cell(create("fast"), names(), (201,)), cell(create("safe"), names(), (201,))]


def alone(network):
    """The same in a network of one group, beside this one."""
    other = Network(network.args)
    other.env = network.env
    try:
        for _ in range(network.args.group):
            other.add()
        other.settle(1)
        return creates(other)
    finally:
        other.stop()
        other.forget()


def sent(ports):
    """Returns how many bytes each connection to or from one of these ports has sent."""
    lines = subprocess.run(["ss", "-tniOH", "state", "established"], capture_output=True, text=True, check=True).stdout
    found = {}
    for line in lines.splitlines():
        ends = re.findall(r":(\d+)\s", line)[:2]
        count = re.search(r"bytes_sent:(\d+)", line)
        if count and ports & set(ends):
            found[tuple(ends)] = int(count[1])
    return found


def overlay_bytes(network, seconds):
    """Returns what a node has sent in the overlay in a second, on average."""
    ports = {str(node.overlay) for node in network.running()}
    before = sent(ports)
    time.sleep(seconds)
    grown = sum(count - before.get(ends, 0) for ends, count in sent(ports).items())
    return grown / seconds / len(ports)


def load(network, seconds):
    """Reads and changes objects through all nodes, as fast as some clients can. Returns how many requests that were in a second."""
    end = time.monotonic() + seconds
    def client(_):
        done = 0
        while time.monotonic() < end:
            name, node = f"filler:{random.randrange(network.args.objects)}", random.choice(network.running())
            method, body = ("PUT", VALUE) if random.random() < 0.2 else ("GET", None)
            persist(lambda: node.object(method, name, body, random.choice(["fast", "safe"])))
            done += 1
        return done
    return sum(network.all(client, range(CLIENTS))[0]) / seconds


def figures(network):
    """How long requests take, one at a time, and what the overlay sends."""
    objects = range(network.args.objects)
    network.all(lambda i: persist(lambda: random.choice(network.running()).object("PUT", f"filler:{i}", VALUE)), objects)
    published(network)
    time.sleep(10)
    idle = overlay_bytes(network, LOOK)
    loaded = network.pool.submit(overlay_bytes, network, LOOK)
    requests = load(network, LOOK)
    busy = loaded.result()
    published(network)

    print(f"\n{len(network.running())} nodes in {len(network.groups)} groups, values of 1 KiB\n")
    Places(network).table()
    row("a create, in this network", creates(network))
    row("a create, in a network of one group", alone(network))
    row("what HTTP and the client take of that", [cell(lambda _: network.nodes[0].ask("GET", "/healthz"), objects[:500])] + [""] * 3)
    print(f"\nThe overlay sends, for each node, with {len(objects)} objects: idle {idle:.0f} B/s; with {requests:.0f} requests/s in all {busy:.0f} B/s\n")
