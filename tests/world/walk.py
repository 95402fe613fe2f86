"""The step `walk`: nodes and objects walk from cell to cell, and one process at a time is killed, while clients write and count."""

import json
import math
import random
import threading
import time
from collections import Counter

from nodes import check, named, percentiles, persist, until

JSON = {"content-type": "application/json"}
WRITERS, COUNTERS = 4, 4
# How many objects tell where they are in one request.
BATCH = 100
# From how many corners to the next one each node goes, and how long an object takes round the world.
LEGS = 3
LAP = 240
# How soon each group has to be whole after the last change.
WHOLE = 30
# How soon each object lives where it stands.
SETTLED = 120


class Thing:
    """An object as its only writer knows it: what was written last, and where it stands."""

    def __init__(self, number, walks):
        self.name, self.kept, self.walks = f"walk:{number}", 0, walks
        self.reach, self.turn = random.uniform(5, 40), random.uniform(0, math.tau)
        self.at = self.place(0)

    def place(self, seconds):
        turn = self.turn + (math.tau * seconds / LAP if self.walks else 0)
        return 50 + self.reach * math.cos(turn), 50 + self.reach * math.sin(turn)


class Walk:
    def __init__(self, world):
        self.world, self.over, self.begun = world, threading.Event(), time.monotonic()
        args = world.args
        self.things = [Thing(number, number < args.walking) for number in range(args.objects)]
        # These are counted up by all, under the condition that nobody was faster.
        self.counters, self.things = self.things[:COUNTERS], self.things[COUNTERS:]
        self.counted, self.moves, self.late = Counter(), Counter(), 0
        self.writes, self.counts, self.groups = [], [], {}
        # Moves of which a node said that there was no such object.
        self.missing = []

    def everything(self):
        return self.things + self.counters

    def seconds(self):
        return time.monotonic() - self.begun

    def create(self, thing):
        self.world.put(thing.name, thing.at, b"0")

    def tell(self, node, things, seconds):
        """Has objects move to where they are now. Returns those that have not."""
        places = [thing.place(seconds) for thing in things]
        moves = [{"id": thing.name, "x": x, "y": y} for thing, (x, y) in zip(things, places)]
        code, _, body = node.ask("POST", "/nomad/v1/positions", json.dumps(moves), JSON)
        results = json.loads(body)["results"] if code == 200 else [{"status": code}] * len(things)
        left = []
        for thing, place, result in zip(things, places, results):
            self.moves[result["status"]] += 1
            if result["status"] == 204:
                thing.at = place
            else:
                left.append(thing)
            if result["status"] == 404:
                self.missing.append(f"{thing.name} at node {node.number} after {seconds:.0f} s")
        return left

    def move(self, things):
        """Tells again and again where some objects are, through one node as long as that answers."""
        node, due = self.world.pick(), time.monotonic()
        while not self.over.is_set():
            if self.tell(node, things, self.seconds()):
                node = self.world.pick()
            due += 1 / self.world.args.hz
            if due < time.monotonic():
                self.late, due = self.late + 1, time.monotonic()
            self.over.wait(due - time.monotonic())

    def write(self, number):
        """Changes objects of its own, one after the other."""
        own = self.things[number::WRITERS]
        while not self.over.wait(0.05):
            thing, name, begun = random.choice(own), named(), time.monotonic()
            value = str(thing.kept + 1)
            code = persist(lambda: self.world.pick().object("PUT", thing.name, value, nomad_request_id=name))[0]
            check(code == 204, f"a write of {thing.name} ends with {code}")
            thing.kept += 1
            self.writes.append(time.monotonic() - begun)

    def count(self, number):
        """Adds one to a counter if nobody else was faster."""
        while not self.over.wait(0.02):
            thing, begun = random.choice(self.counters), time.monotonic()
            code, headers, value = persist(lambda: self.world.pick().object("GET", thing.name))
            check(code == 200, f"{thing.name} is lost: a safe read ends with {code}")
            name, new = named(), str(int(value) + 1)
            write = lambda: self.world.pick().object("PUT", thing.name, new, if_match=headers["etag"], nomad_request_id=name)
            if persist(write)[0] == 204:
                self.counted[number, thing.name] += 1
            self.counts.append(time.monotonic() - begun)

    def travel(self, seconds):
        """Has the nodes go from corner to corner, one behind the other, and notes in which groups they were."""
        world, leg = self.world, seconds / LEGS
        while not self.over.wait(1):
            for number, node in enumerate(world.walkers):
                legs = max(0, self.seconds() / leg - number / len(world.walkers))
                # Half of the time it stands in the corner.
                corner, way = number + int(legs), min(1, 2 * (legs % 1))
                (ax, ay), (bx, by) = (world.sites[at % len(world.sites)] for at in (corner, corner + 1))
                world.stand(node, (ax + way * (bx - ax), ay + way * (by - ay)))
                seen, group = self.groups.setdefault(node.number, []), node.status().get("group")
                if group and group not in seen[-1:]:
                    seen.append(group)

    def disturb(self, seconds, workers):
        """Kills each process once, and starts it again."""
        nodes = random.sample(self.world.nodes, len(self.world.nodes))
        pause = seconds / len(nodes)
        for number, node in enumerate(nodes):
            self.over.wait(max(0, self.begun + (number + 0.3) * pause - time.monotonic()))
            # A worker that has ended has found something.
            if any(worker.done() for worker in workers):
                return
            node.kill()
            time.sleep(2)
            begun = time.monotonic()
            node.start()
            until(f"node {node.number} is back (see {node.log})", 120, lambda: node.status().get("ready"))
            print(f"{self.seconds():.0f} s: node {node.number} was killed, and is back after {time.monotonic() - begun:.1f} s", flush=True)
        self.over.wait(max(0, self.begun + seconds - time.monotonic()))


def is_whole(node):
    state = node.status()
    is_quiet = state.get("ready") and not state["change"] and not state["outbox"]["entries"]
    return is_quiet and not state["underReplicatedObjects"]


def listed(node):
    """Returns the names of the objects that live in the node's group."""
    names, cursor = [], ""
    while cursor is not None:
        code, _, body = persist(lambda: node.ask("GET", f"/nomad/v1/objects?prefix=walk:&limit=1000&cursor={cursor}"))
        page = json.loads(body)
        names += [item["id"] for item in page["items"]]
        cursor = page["next"]
    return names


def lives(world, things):
    """Returns the objects that do not live in one group, and those that stand well within the cell of another group than theirs."""
    homes = {}
    for group in world.names:
        for name in listed(world.of_group(group)[0]):
            homes.setdefault(name, []).append(group)
    lost = {thing.name: homes.get(thing.name, []) for thing in things if len(homes.get(thing.name, [])) != 1}
    strays = [thing.name for thing in things if thing.name not in lost and world.is_beyond(thing.at, homes[thing.name][0])]
    return lost, strays


def ask_around(world, things):
    """Compares answers about places with where the objects are."""
    for number in range(100):
        x, y, radius = random.uniform(0, 100), random.uniform(0, 100), random.uniform(1, 30)
        near = sorted((away(thing.at, x, y), thing.name) for thing in things)
        wanted = [name for square, name in near if square <= radius * radius][:50]
        mode = ("fast", "safe")[number % 2]
        path = f"/nomad/v1/nearby?x={x!r}&y={y!r}&radius={radius!r}&limit=50&prefix=walk:"
        code, _, body = persist(lambda: world.pick().ask("GET", path, headers={"nomad-mode": mode}))
        answer = json.loads(body)
        found = [item["id"] for item in answer["items"]]
        check(code == 200 and answer["complete"], f"not all is known at rest: {body[:300]!r}")
        check(found == wanted, f"{mode}: near ({x}, {y}) within {radius} are {wanted}, not {found}")


def away(at, x, y):
    return (at[0] - x) ** 2 + (at[1] - y) ** 2


def walk(world):
    """Nodes and objects walk over the borders, and each process is killed once: nothing is lost, nothing is in two places."""
    run = Walk(world)
    world.all(run.create, run.everything())
    seconds, walking = 60 * world.args.minutes, [thing for thing in run.everything() if thing.walks]
    run.begun = time.monotonic()
    start = world.pool.submit
    workers = [start(run.move, walking[at : at + BATCH]) for at in range(0, len(walking), BATCH)]
    workers += [start(run.write, number) for number in range(WRITERS)]
    workers += [start(run.count, number) for number in range(COUNTERS)]
    workers += [start(run.travel, seconds)]
    try:
        run.disturb(seconds, workers)
    finally:
        run.over.set()
    for worker in workers:
        worker.result()
    took = run.seconds()
    print(f"{run.moves[204] / took:.0f} moves a second, wanted were {len(walking) * world.args.hz}; by status: {dict(run.moves)}; late: {run.late} times")
    print(f"{len(run.writes)} safe writes: {percentiles(run.writes)}")
    print(f"{sum(run.counted.values())} of {len(run.counts)} counts, read and written: {percentiles(run.counts)}", flush=True)

    # From now on all stand still, the nodes in the nearest corners.
    for node in world.walkers:
        site = min(world.sites, key=lambda site: away(node.at, *site))
        until("a node is told where it stands", 30, lambda: world.stand(node, site) == 200)
    left, end = walking, time.monotonic() + 60
    while left and time.monotonic() < end:
        left = run.tell(world.pick(), left[:BATCH], took) + left[BATCH:]
    check(not left, f"{len(left)} objects cannot be moved any more: {[thing.name for thing in left[:5]]}")
    print(f"each node is in the group of its cell after {world.arrive(180):.0f} s", flush=True)
    begun = time.monotonic()
    until("each group is whole", WHOLE, lambda: all(is_whole(node) for node in world.nodes))
    print(f"each group is whole {time.monotonic() - begun:.0f} s later", flush=True)

    safe = lambda thing: persist(lambda: world.pick().object("GET", thing.name))
    found, _ = world.all(safe, run.things)
    lost = [thing.name for thing, (code, _, value) in zip(run.things, found) if code != 200 or int(value) != thing.kept]
    check(not lost, f"{len(lost)} objects have lost a write that was acknowledged, or have one more: {lost[:5]}")
    for thing in run.counters:
        value, wanted = int(safe(thing)[2]), sum(count for (_, name), count in run.counted.items() if name == thing.name)
        check(value == wanted, f"{thing.name} is {value}, but was counted {wanted} times")
    print(f"{len(run.things)} objects have what was written last, {len(run.counters)} counters are right", flush=True)
    ask_around(world, run.everything())
    print("100 answers about who is near are exact", flush=True)

    begun = time.monotonic()
    lost, strays = lives(world, run.everything())
    while (lost or strays) and time.monotonic() < begun + SETTLED:
        time.sleep(1)
        lost, strays = lives(world, run.everything())
    check(not lost, f"{len(lost)} objects live in two groups or in none: {dict(list(lost.items())[:5])}")
    check(not strays, f"{len(strays)} objects do not settle where they stand: {strays[:5]}")
    print(f"each object lives in one group, that of its cell, after {time.monotonic() - begun:.0f} s", flush=True)
    crossed = {number: len(groups) - 1 for number, groups in run.groups.items()}
    print(f"borders that the nodes crossed: {crossed}", flush=True)
    least = 2 if seconds >= 300 else 0
    check(all(count >= least for count in crossed.values()), f"not every node has crossed a border {least} times")
    check(not run.missing, f"{len(run.missing)} moves of objects that were there ended with 404: {run.missing[:5]}")
