#!/usr/bin/env python3
"""A world of four cells on one machine, as real processes: nodes and objects that walk from cell to cell.

  cargo build --release
  tests/world/run.py [--minutes 5] [STEP ...]

near     asks over all groups, and next to it in one                                        some seconds
swing    an object swings over a border                                                     a minute
border   a node walks along a border                                                        --minutes
full     nodes walk into one cell, until its group is full                                  a minute
walk     nodes and objects walk over the borders, while one process at a time is killed     --minutes, and two more

Each prints what it did, and ends the run with an error where a promise was broken. Nine processes, three groups and a thousand objects
that all walk at 10 Hz: --nodes 9 --groups 3 --objects 1000 --walking 1000 --hz 10 walk.
"""

import json
import math
import random
import sys
import time
from pathlib import Path

sys.path += [str(Path(__file__).parent.parent / "support")]

from nodes import Network, check, main, percentiles, persist, quantile, until
from walk import walk

SIDE = 100
# Where the groups stand. A way round the world goes from one to the next.
SITES = [(20, 20), (80, 20), (80, 80), (20, 80)]
JSON = {"content-type": "application/json"}


def away(one, other):
    return math.dist(one, other)


class World(Network):
    walk = walk
    env = {
        "NODE_WORLD_WIDTH": SIDE, "NODE_WORLD_HEIGHT": SIDE, "NODE_MAXPEERS": 5,
        "NODE_GROUP_VORONOIGROUPING": "true", "NODE_GROUP_MIGRATION": "true",
        "SCHEDULE_UPDATEPOSITION": "1s", "GROUP_MIGRATIONCOOLDOWN": "10s",
    }

    def start(self):
        self.sites = SITES[: self.args.groups]
        place = lambda x, y: {"NODE_POSITION_X": x, "NODE_POSITION_Y": y}
        self.leaders = [self.add("--type", "super-peer", **place(*site)) for site in self.sites]
        self.names = [node.status()["group"] for node in self.leaders]
        # The others start beside the sites, and may walk.
        homes = [self.sites[number % len(self.sites)] for number in range(self.args.nodes - len(self.sites))]
        self.walkers = [self.add(**place(x + 1, y + 1)) for x, y in homes]
        for node, site in zip(self.leaders + self.walkers, self.sites + homes):
            node.at = node.home = site
        self.settle(len(self.sites))
        self.arrive(60)
        print(f"{len(self.nodes)} nodes in {len(self.sites)} groups", flush=True)

    def pick(self):
        return random.choice(self.running())

    def cell(self, at):
        """Returns the group of the cell that this place is in."""
        return min(zip(self.sites, self.names), key=lambda one: away(one[0], at))[1]

    def is_beyond(self, at, group):
        """Tells whether this place is nearer to another group, by more than the margin."""
        return min(away(site, at) for site in self.sites) < 0.9 * away(self.sites[self.names.index(group)], at)

    def stand(self, node, at):
        node.at = at
        return node.ask("PUT", "/nomad/v1/position", json.dumps({"x": at[0], "y": at[1]}), JSON)[0]

    def arrive(self, seconds):
        """Waits until each node is in the group of its cell. Returns how long that took."""
        begun = time.monotonic()
        is_there = lambda node: node.status().get("group") == self.cell(node.at)
        until("each node is in the group of its cell", seconds, lambda: all(is_there(node) for node in self.nodes))
        return time.monotonic() - begun

    def put(self, name, at, value=b"value"):
        position = f"{at[0]},{at[1]}"
        code = persist(lambda: self.pick().object("PUT", name, value, nomad_position=position))[0]
        check(code in (201, 204), f"{name} cannot be put: {code}")

    def home_of(self, name):
        """Returns the group where an object lives; None = it is on its way."""
        code, _, body = self.pick().ask("GET", f"/nomad/v1/objects/{name}/location")
        home = json.loads(body).get("home") if code == 200 else None
        return home and home["group"]

    def near(self):
        """Who is near a point is known nearly as soon over all groups as in one."""
        middle = (SIDE / 2, SIDE / 2)
        ring = lambda i, centre: tuple(c + 5 * f(i) for c, f in zip(centre, (math.cos, math.sin)))
        names = [f"near:{number}:{i}" for number in range(len(self.sites) + 1) for i in range(100)]
        places = [ring(i, centre) for centre in [*self.sites, middle] for i in range(100)]
        self.all(lambda one: self.put(*one), list(zip(names, places)))
        # Those in the middle live in all the groups by then.
        time.sleep(15)
        p50 = {}
        for what, (x, y) in (("one group", self.sites[0]), ("all groups", middle)):
            times = []
            for _ in range(self.args.questions):
                begun = time.monotonic()
                code, _, body = self.leaders[0].ask("GET", f"/nomad/v1/nearby?x={x}&y={y}&radius=6&limit=20&prefix=near:")
                times.append(time.monotonic() - begun)
                found = json.loads(body)
                check(code == 200 and found["complete"] and len(found["items"]) == 20, f"{code}: {body[:300]!r}")
            p50[what] = quantile(times, 50)
            print(f"20 nearest of 100, in {what}: {percentiles(times)}; asked: {len(found['groups'])}", flush=True)
        ratio = p50["all groups"] / p50["one group"]
        check(ratio <= 3, f"over all groups it takes {ratio:.1f} times as long, not 3 times at most")

    def swing(self):
        """An object that swings over a border at 15 Hz changes its home once in 5 s at most."""
        (ax, y), (bx, _) = self.sites[:2]
        self.put("swing", (ax, y))
        begun, homes, moves = time.monotonic(), [self.cell((ax, y))], 0
        node = self.leaders[0]
        while time.monotonic() < begun + 60:
            x = (ax, bx)[moves % 2]
            code = node.ask("PUT", "/nomad/v1/objects/swing/position", json.dumps({"x": x, "y": y}), JSON)[0]
            check(code in (204, 429, 503), f"a move ends with {code}")
            moves += 1
            home = self.home_of("swing") if moves % 8 == 0 else None
            if home and home != homes[-1]:
                homes.append(home)
            time.sleep(max(0, begun + moves / 15 - time.monotonic()))
        print(f"{moves} moves over a border in 60 s, and {len(homes) - 1} changes of the home", flush=True)
        check(len(homes) - 1 <= 12, "it settles too often")

    def border(self):
        """A node that walks along a border, within the margin, stays in its group."""
        node, (ax, y), (bx, _) = self.walkers[0], *self.sites[:2]
        middle, home = (ax + bx) / 2, self.cell(self.walkers[0].home)
        end, steps = time.monotonic() + 60 * self.args.minutes, 0
        while time.monotonic() < end:
            # A tenth of the way is the margin: the border itself is less than 1.6 from there.
            self.stand(node, (middle + 1.5 * math.sin(steps / 3), y + 10 * math.sin(steps / 50)))
            steps += 1
            state = node.status()
            check(state["group"] == home, f"it went to {state['group']} after {steps} steps")
            check(state["away"] is None, f"it means to go: {state['away']}")
            time.sleep(0.5)
        print(f"{steps} steps along the border, and not one migration", flush=True)
        self.go_home()

    def full(self):
        """A node that walks into the cell of a full group stays in its own, and says so."""
        site, group = self.sites[0], self.names[0]
        room = self.env["NODE_MAXPEERS"] - len(self.of_group(group))
        others = [node for node in self.walkers if node.home != site]
        check(len(others) > room, f"there are not enough nodes to fill a group with {room} more")
        for node in others[:room]:
            self.stand(node, site)
        took = self.arrive(120)
        print(f"{room} more nodes have come in {took:.0f} s", flush=True)
        late = others[room]
        before = late.status()["group"]
        self.stand(late, site)
        says = lambda: late.status().get("away") == {"cell": group, "full": True}
        until("it says that the group is full", 60, says)
        time.sleep(15)
        check(says() and late.status()["group"] == before, "it has not stayed")
        print("the next one stays where it is, and says why", flush=True)
        self.go_home()

    def go_home(self):
        for node in self.walkers:
            self.stand(node, node.home)
        print(f"all nodes are back after {self.arrive(180):.0f} s", flush=True)


if __name__ == "__main__":
    options = [
        ("nodes", 12, "how many processes"),
        ("groups", 4, "how many groups, one in each corner"),
        ("objects", 2_000, "how many objects"),
        ("walking", 1_000, "how many of them walk"),
        ("hz", 5, "how often each of them moves in a second"),
        ("minutes", 5.0, "how long nodes and objects walk"),
        ("questions", 1_000, "how often it is asked who is near"),
    ]
    sys.exit(main(World, __doc__, ["near", "swing", "border", "full", "walk"], options))
