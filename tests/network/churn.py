"""The step `churn`: nodes die and others come, while clients read, write and delete."""

import json
import random
import threading
import time
from collections import Counter

from nodes import check, named, percentiles, persist, published

# One node dies, and another one comes.
PAUSE = 20
# Each writer has its own objects.
WRITERS, READERS = 4, 8
# How many requests all readers and all writers begin in a second.
READS, WRITES = 200, 20
# After how long a deletion or an end is known to every copy that fast reads use.
SPREAD = 30
TTL = 40
GOAL = 0.9998


class Thing:
    """An object as its only writer knows it: what it was told last, and what it may have by now."""

    def __init__(self, name):
        self.name, self.kept, self.sent, self.gone = name, 0, 0, None


class Churn:
    def __init__(self, network):
        self.network, self.over, self.begun = network, threading.Event(), time.monotonic()
        self.live = [Thing(f"live:{i}") for i in range(network.args.objects // 5)]
        # Deleted or expired, and never written again.
        self.gone = []
        self.reads, self.writes = [], []
        self.troubles, self.counts = [], Counter()

    def pick(self):
        return random.choice(self.network.running())

    def reached(self, ask):
        """Asks a node, and another one if that dies meanwhile. Returns the node too."""
        while True:
            node = self.pick()
            answer = ask(node)
            if answer[0] or node.is_running():
                return node, answer
            self.counts["broken off by a kill"] += 1

    def trouble(self, what, node, answer):
        code, _, body = answer
        told = {"at": round(time.monotonic() - self.begun, 1), "what": what, "node": node.number, "status": code, "body": body.decode()[:200]}
        self.counts[what] += 1
        self.troubles.append(told)

    def put(self, thing, **headers):
        thing.sent += 1
        name = named()
        write = lambda: self.reached(lambda node: node.object("PUT", thing.name, str(thing.sent), nomad_request_id=name, **headers))[1]
        start = time.monotonic()
        code = persist(write)[0]
        check(code in (201, 204), f"a write of {thing.name} ends with {code}")
        self.writes.append(time.monotonic() - start)
        thing.kept = thing.sent

    def write(self, number):
        """Changes objects of its own; now and then it creates one that is deleted at once, or expires."""
        own, made = self.live[number::WRITERS], 0
        while not self.over.wait(WRITERS / WRITES * random.uniform(0.5, 1.5)):
            if random.random() < 0.8:
                self.put(random.choice(own))
                continue
            made += 1
            thing = Thing(f"brief:{number}:{made}")
            if made % 2:
                self.put(thing, nomad_ttl=str(TTL))
                thing.gone = time.monotonic() + TTL
            else:
                self.put(thing)
                name = named()
                persist(lambda: self.reached(lambda node: node.object("DELETE", thing.name, nomad_request_id=name))[1])
                thing.gone = time.monotonic()
            self.gone.append(thing)

    def read(self):
        while not self.over.wait(READERS / READS * random.uniform(0.5, 1.5)):
            is_fast = random.random() < 0.9
            if self.gone and random.random() < 0.1:
                self.read_gone(random.choice(self.gone), is_fast)
            else:
                self.read_live(random.choice(self.live), is_fast)

    def read_live(self, thing, is_fast):
        kept, start = thing.kept, time.monotonic()
        node, answer = self.reached(lambda node: node.object("GET", thing.name, mode="fast" if is_fast else "safe"))
        took, (code, _, value) = time.monotonic() - start, answer
        if code == 200:
            # A copy may be older, but not something else.
            least = 1 if is_fast else kept
            check(least <= int(value) <= thing.sent, f"{thing.name} is {value!r}, not {least} to {thing.sent}")
        if is_fast:
            self.reads.append((took, code))
            if code != 200:
                self.trouble("fast read of a live object", node, answer)
        elif code != 200:
            check(code != 404, f"{thing.name} is lost: a safe read finds nothing")
            self.trouble("safe read of a live object", node, answer)

    def read_gone(self, thing, is_fast):
        spread = SPREAD if is_fast else 1
        if time.monotonic() < thing.gone + spread:
            return
        node, answer = self.reached(lambda node: node.object("GET", thing.name, mode="fast" if is_fast else "safe"))
        check(answer[0] != 200, f"{thing.name} is back {time.monotonic() - thing.gone:.0f} s after its end, through node {node.number}")
        self.counts["reads of what is gone"] += 1

    def disturb(self, seconds, workers):
        end, kills = time.monotonic() + seconds, 0
        # A worker that has ended has found something.
        while time.monotonic() + PAUSE <= end and not any(worker.done() for worker in workers):
            begun, victim = time.monotonic(), self.pick()
            group, name = (victim.status().get(key) for key in ("group", "nodeId"))
            victim.kill()
            kills += 1
            self.await_place(group, name, begun + PAUSE)
            free = time.monotonic() - begun
            new = self.network.add()
            took = time.monotonic() - begun
            told = f"{begun - self.begun:.0f} s: node {victim.number} is killed; after {free:.1f} s its group has removed it"
            print(f"{told}, after {took:.1f} s node {new.number} has joined a group; troubles so far: {len(self.troubles)}", flush=True)
            time.sleep(max(0, PAUSE - took))
        return kills

    def await_place(self, group, name, until):
        """Waits until a group goes on without a member."""
        while time.monotonic() < until:
            states = [node.status() for node in self.network.running()]
            members = [member["nodeId"] for state in states if state.get("group") == group for member in state["members"]]
            if name not in members:
                return
            time.sleep(0.5)

    def say(self, kills):
        codes = Counter(code for _, code in self.reads)
        good, all_reads = codes[200], len(self.reads)
        times = [took for took, code in self.reads if code == 200]
        print(f"{kills} nodes were killed, and as many have joined")
        print(f"fast reads of live objects: {good} of {all_reads} succeeded, {100 * good / all_reads:.3f} %; {percentiles(times)}")
        print(f"safe writes: {len(self.writes)}; {percentiles(self.writes)}")
        print(f"also: {dict(self.counts)}", flush=True)
        for told in self.troubles[:: max(1, len(self.troubles) // 10)]:
            print(f"  {json.dumps(told)}")
        return good / all_reads


def churn(network):
    """One node is killed and another one joins, every 20 s: reads go on, nothing is lost, and nothing comes back."""
    run = Churn(network)
    network.all(run.put, run.live)
    published(network)
    run.begun, run.writes = time.monotonic(), []
    workers = [network.pool.submit(run.write, number) for number in range(WRITERS)]
    workers += [network.pool.submit(run.read) for _ in range(READERS)]
    try:
        kills = run.disturb(network.args.minutes * 60, workers)
    finally:
        run.over.set()
    for worker in workers:
        worker.result()
    share = run.say(kills)

    network.settle(1)
    time.sleep(max(SPREAD, TTL))
    read = lambda thing, mode: persist(lambda: run.pick().object("GET", thing.name, mode=mode))
    found, _ = network.all(lambda thing: read(thing, "safe"), run.live)
    lost = [thing.name for thing, (code, _, value) in zip(run.live, found) if code != 200 or int(value) != thing.kept]
    check(not lost, f"{len(lost)} objects have lost a write that was acknowledged: {lost[:5]}")
    for mode in ("safe", "fast"):
        found, _ = network.all(lambda thing: read(thing, mode), run.gone)
        back = [thing.name for thing, (code, _, _) in zip(run.gone, found) if code != 404]
        check(not back, f"{len(back)} objects are back, mode {mode}: {back[:5]}")
    print(f"at the end {len(run.live)} objects have what was written last, and {len(run.gone)} stay gone", flush=True)
    check(share >= GOAL, f"{100 * share:.3f} % of the fast reads have succeeded, not {100 * GOAL} %")
