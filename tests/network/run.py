#!/usr/bin/env python3
"""A network of several groups on one machine, as real processes.

  cargo build --release
  tests/network/run.py [--nodes 20] [--group 5] [STEP ...]

README.md beside this file says what each step does, and how long it takes. Each prints what it did, and ends the run with an error where a
promise was broken.
"""

import json
import os
import random
import sys
import threading
import time
from pathlib import Path

sys.path += [str(Path(__file__).parent.parent / "support")]

from churn import churn
from figures import figures
from lies import lies
from nodes import Network, check, main, named, percentiles, persist, until
from second import second


class Groups(Network):
    churn, lies, figures, second = churn, lies, figures, second

    def start(self):
        # Of a member that is gone for good the others make a new copy once it is removed: where they come and go, that must not take minutes.
        self.env = {"NODE_MAXPEERS": self.args.group, "GROUP_REMOVEAFTER": "5s" if "churn" in self.args.steps else "300s"}
        start = time.monotonic()
        for _ in range(self.args.nodes):
            self.add()
        self.settle(-(-self.args.nodes // self.args.group))
        print(f"{len(self.nodes)} nodes in {len(self.groups)} groups after {time.monotonic() - start:.0f} s", flush=True)

    def life(self):
        """Objects put through random nodes are read from random nodes, changed and deleted."""
        value = os.urandom(1024)
        items = range(self.args.objects)
        pick = lambda: random.choice(self.nodes)
        put = lambda i: persist(lambda: pick().object("PUT", f"life:{i}", value))[0]
        codes, times = self.all(put, items)
        check(set(codes) <= {201, 204}, f"puts: {set(codes)}")
        print(f"put {len(items)}: {percentiles(times)}", flush=True)
        for mode in ("safe", "fast"):
            get = lambda i: persist(lambda: pick().object("GET", f"life:{i}", mode=mode))
            found, times = self.all(get, items)
            wrong = sum(answer[0] != 200 or answer[2] != value for answer in found)
            check(wrong == 0, f"{wrong} {mode} reads were wrong")
            sources = {}
            for _, headers, _ in found:
                source = headers.get("nomad-source", "-")
                sources[source] = sources.get(source, 0) + 1
            print(f"get {mode}: {percentiles(times)} {sources}", flush=True)
        some = random.sample(items, min(500, len(items)))
        def change(i):
            name = named()
            write = lambda: pick().object("PUT", f"life:{i}", b"new", nomad_request_id=name)
            check(persist(write)[0] == 204, "an update")
            check(persist(lambda: pick().object("GET", f"life:{i}"))[2] == b"new", "a read after it")
            name2 = named()
            persist(lambda: pick().object("DELETE", f"life:{i}", nomad_request_id=name2))
            check(persist(lambda: pick().object("GET", f"life:{i}"))[0] == 404, "a read after a deletion")
        _, times = self.all(change, some)
        print(f"{len(some)} changed, read, deleted, read: {percentiles(times)}", flush=True)

    def claims(self):
        """Ids that are created at once through all groups have one winner each."""
        # A group may have gone over to another one since the start.
        doors = [members[0] for members in map(self.of_group, self.groups) if members]
        def claim(job):
            i, door = job
            name = named()
            create = lambda: door.object("PUT", f"claim:{i}", str(door.number), if_none_match="*", nomad_request_id=name)
            return i, door.number, persist(create)[0] == 201
        jobs = [(i, door) for i in range(self.args.claims) for door in doors]
        done, times = self.all(claim, jobs)
        winners = {}
        for i, door, won in done:
            winners.setdefault(i, []).extend([door] if won else [])
        wrong = {i: won for i, won in winners.items() if len(won) != 1}
        check(not wrong, f"ids without one winner: {wrong}")
        print(f"{self.args.claims} ids through {len(doors)} groups, one winner each: {percentiles(times)}", flush=True)

    def counter(self):
        """A counter by If-Match through all groups loses nothing while its object moves each second."""
        doors = [self.of_group(group)[0] for group in self.groups]
        persist(lambda: doors[0].object("PUT", "counter", "0"))
        over, moves, refused = threading.Event(), [], {}
        def move():
            while not over.wait(1):
                home = persist(lambda: doors[0].object("GET", "counter"))[1].get("nomad-home")
                body = json.dumps({"group": random.choice([group for group in self.groups if group != home])})
                start = time.monotonic()
                code, _, _ = doors[0].ask("POST", "/nomad/v1/objects/counter/home", body, {"content-type": "application/json"})
                if code == 204:
                    moves.append(time.monotonic() - start)
                else:
                    refused[code] = refused.get(code, 0) + 1
        tries = [0]
        def count(door):
            done = 0
            while done < self.args.turns:
                _, headers, value = persist(lambda: door.object("GET", "counter"))
                name, new = named(), str(int(value) + 1)
                write = lambda: door.object("PUT", "counter", new, if_match=headers["etag"], nomad_request_id=name)
                done += persist(write)[0] == 204
                tries[0] += 1
        mover = threading.Thread(target=move)
        mover.start()
        start = time.monotonic()
        try:
            self.all(count, doors)
        finally:
            over.set()
            mover.join()
        took = time.monotonic() - start
        total = int(persist(lambda: doors[-1].object("GET", "counter"))[2])
        check(total == self.args.turns * len(doors), f"the counter is {total}, not {self.args.turns * len(doors)}")
        print(f"counted to {total} in {took:.0f} s and {tries[0]} tries, while the object moved {len(moves)} times: {percentiles(moves)}")
        print(f"moves that were refused, by status: {refused or 'none'}", flush=True)

    def loss(self):
        """A killed group is read at once, changed again once it is declared lost, and undoes nothing when it comes back."""
        group = self.groups[-1]
        lost = self.of_group(group)
        names = [f"lost:{i}" for i in range(500)]
        self.all(lambda name: persist(lambda: lost[0].object("PUT", name, name)), names)
        time.sleep(10)
        for node in lost:
            node.kill()
        left = [node for node in self.nodes if node not in lost]
        read = lambda name: random.choice(left).object("GET", name, mode="fast")
        found, times = self.all(read, names)
        good = sum(code == 200 and value.decode() == name for (code, _, value), name in zip(found, names))
        print(f"{good} of {len(names)} objects of a killed group are read in mode fast: {percentiles(times)}", flush=True)
        check(good == len(names), "objects of a lost group cannot be read")
        door = left[0]
        code, _, body = door.ask("POST", f"/nomad/v1/groups/{group}/adopt?dryRun=true")
        check(code == 200, f"the loss cannot be counted: {body!r}")
        print(f"left of it: {json.loads(body)['objects']}", flush=True)
        start = time.monotonic()
        code, _, body = door.ask("POST", f"/nomad/v1/groups/{group}/adopt")
        check(code == 200, f"the group cannot be declared lost: {body!r}")
        print(f"declared lost in {time.monotonic() - start:.1f} s", flush=True)
        changed = names[: len(names) // 2]
        change = lambda name: persist(lambda: random.choice(left).object("PUT", name, "new"))[0]
        codes, times = self.all(change, changed)
        check(set(codes) == {204}, f"changes of adopted objects: {set(codes)}")
        print(f"{len(changed)} of them are changed in mode safe: {percentiles(times)}", flush=True)
        for node in lost:
            node.start()
        is_back = lambda node: (lambda now: now.get("ready") and now.get("group") not in (None, group))(node.status())
        until("the killed nodes are in other groups", 120, lambda: all(is_back(node) for node in lost))
        time.sleep(10)
        read = lambda name: persist(lambda: random.choice(self.nodes).object("GET", name))[2].decode()
        found, _ = self.all(read, names)
        wrong = [name for name, value in zip(names, found) if value != ("new" if name in changed else name)]
        check(not wrong, f"after the killed nodes came back, {len(wrong)} objects are wrong: {wrong[:5]}")
        print("the killed nodes are back in other groups, and have undone nothing", flush=True)


OPTIONS = [
    ("nodes", 20, "how many nodes"),
    ("group", 5, "the most members of a group"),
    ("objects", 10_000, "how many objects `life` and `figures` put; `churn` puts a fifth of that, `second` ten times as many"),
    ("claims", 500, "ids that `claims` creates through all groups at once"),
    ("turns", 1_000, "how often each group counts in `counter`"),
    ("minutes", 10.0, "how long `churn` goes on"),
    ("samples", 200, "requests for each cell of the table of `figures`"),
]

if __name__ == "__main__":
    main(Groups, __doc__, ["life", "claims", "counter", "loss"], OPTIONS, ["churn", "lies", "figures", "second"])
