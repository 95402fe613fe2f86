#!/usr/bin/env python3
"""Triggers on networks of node processes: a run with failures, and benchmarks."""

import argparse
import asyncio
import json
import math
import random
import statistics
import threading
import time
from base64 import b64encode
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from fleet import WORLD, Fleet, Node, Point, check, fleet, free_port, grid, until

Json = dict[str, Any]
# Kind, fence and time in Unix milliseconds.
Expected = tuple[str, str, int]

TRIGGER = "triggers/visits"
SETTINGS = {"TRIGGERS_WEBHOOKHOSTS": "127.0.0.1"}
VEHICLES = 10_000
BATCH = 1_000


class Sites:
    """A grid of squares, one in each corner of a cell, with half of the cell's width."""

    def __init__(self, count: int) -> None:
        self.count, self.columns = count, math.ceil(math.sqrt(count))
        self.width = WORLD / self.columns

    def at(self, site: int, x: float, y: float) -> Point:
        """Returns a point of a site's cell, by fractions of its size."""
        return (site % self.columns + x) * self.width, (site // self.columns + y) * self.width

    def put(self, site: int) -> Json:
        corners = [(0.1, 0.1), (0.6, 0.1), (0.6, 0.6), (0.1, 0.6), (0.1, 0.1)]
        ring = [[round(it, 6) for it in self.at(site, x, y)] for x, y in corners]
        shape = json.dumps({"type": "Polygon", "coordinates": [ring]}).encode()
        return {"put": {"id": f"site:{site}", "value": b64encode(shape).decode()}}

    def store(self, network: Fleet) -> None:
        for start in range(0, self.count, BATCH):
            sites = range(start, min(start + BATCH, self.count))
            send(network, [self.put(site) for site in sites], "batch")


class Receiver:
    """Accepts webhooks on loopback, and records each event with the time of its arrival."""

    def __init__(self) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}/"
        self.arrivals: list[tuple[float, bytes]] = []
        self.writers: set[asyncio.StreamWriter] = set()
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.start()

    def start(self) -> None:
        listen = asyncio.start_server(self.serve, "127.0.0.1", self.port, backlog=1_024)
        self.server = asyncio.run_coroutine_threadsafe(listen, self.loop).result()

    def stop(self) -> None:
        async def close() -> None:
            self.server.close()
            for writer in self.writers:
                writer.transport.abort()

        asyncio.run_coroutine_threadsafe(close(), self.loop).result()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.add(writer)
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                length = head.partition(b"content-length: ")[2].partition(b"\r")[0]
                body = await reader.readexactly(int(length))
                self.arrivals.append((time.time(), body))
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        except (asyncio.IncompleteReadError, OSError):
            self.writers.discard(writer)
            writer.close()

    def events(self) -> list[tuple[float, Json]]:
        """Returns the first arrival of each event."""
        first: dict[str, tuple[float, Json]] = {}
        for at, body in self.arrivals:
            event = json.loads(body)
            check(first.setdefault(event["id"], (at, event))[1] == event, f"{event} has changed")
        return [*first.values()]


def state(node: Node) -> Json:
    response = node.request("GET", TRIGGER)
    return response.json() if response.status == 200 else {}


def create_trigger(network: Fleet, sites: Sites, **options: str) -> None:
    rule, started = {"subjects": "vehicle:", "fences": "site:", **options}, time.monotonic()
    response = network.nodes[0].request("PUT", TRIGGER, json.dumps(rule).encode())
    check(response.status == 201, str(response))
    until("the trigger is ready", 300, lambda: state(network.nodes[0]).get("ready"))
    check(state(network.nodes[0])["fenceCount"] == sites.count, "some fences are missing")
    print(f"{sites.count} fences are loaded after {time.monotonic() - started:.1f} s", flush=True)


def wait_for_delivery(network: Fleet, seconds: float) -> None:
    def is_delivered() -> bool:
        found = state(network.nodes[0])
        return bool(found) and found["waiting"] == 0 and not found["missing"]

    until("all events are delivered", seconds, is_delivered)


def report(vehicle: int, at: Point, **more: int) -> Json:
    return {"id": f"vehicle:{vehicle}", "x": round(at[0], 6), "y": round(at[1], 6), **more}


def send(network: Fleet, items: list[Json], path: str = "positions?upsert=true", ready_only: bool = False) -> None:
    """Repeats safe moves, or a batch, through random nodes until all items are acknowledged."""

    def attempt() -> bool:
        nonlocal items
        body = json.dumps({"operations": items} if path == "batch" else items).encode()
        node = random.choice(network.running())
        if ready_only and not node.is_ready():
            return False
        response = node.request("POST", path, body, nomad_mode="safe")
        if response.status == 200:
            results = zip(items, response.json()["results"], strict=True)
            items = [it for it, result in results if result["status"] >= 300]
        return not items

    until(f"all items of {path} are acknowledged", 180, attempt)


def home_site(sites: Sites, vehicle: int) -> int:
    return vehicle * 7_919 % sites.count


def park(network: Fleet, sites: Sites) -> None:
    """Creates the vehicles beside their sites."""
    for start in range(0, VEHICLES, BATCH):
        numbers = range(start, start + BATCH)
        send(network, [report(it, sites.at(home_site(sites, it), 0.8, 0.8)) for it in numbers])


def outage(args: argparse.Namespace) -> None:
    """Nine nodes are killed in turn while the receiver is down. No event may be missing."""
    sites, receiver, is_done = Sites(100_000), Receiver(), threading.Event()
    expected: dict[str, list[Expected]] = defaultdict(list)

    def drive(network: Fleet, vehicles: range) -> int:
        inside: dict[int, int | None] = {}
        count = 0
        while not is_done.wait(0.25):
            moves, now = [], round(time.time() * 1_000)
            for vehicle in random.sample(vehicles, 25):
                near = (home_site(sites, vehicle) + random.randrange(3)) % sites.count
                site, before = random.choice([near, None]), inside.get(vehicle)
                fraction = 0.8 if site is None else random.uniform(0.2, 0.5)
                moves.append(report(vehicle, sites.at(near, fraction, fraction), recordedAt=now))
                for kind, fence in [("exit", before), ("enter", site)] if site != before else []:
                    if fence is not None:
                        expected[f"vehicle:{vehicle}"].append((kind, f"site:{fence}", now))
                inside[vehicle] = site
            send(network, moves)
            count += len(moves)
        return count

    with fleet(args.binary, 3, **SETTINGS) as network, ThreadPoolExecutor(4) as pool:
        network.add_groups(grid(3, 1))
        sites.store(network)
        park(network, sites)
        create_trigger(network, sites, webhook=receiver.url)
        drivers = [pool.submit(drive, network, range(it, VEHICLES, 4)) for it in range(4)]
        try:
            time.sleep(10)
            receiver.stop()
            until_s = time.monotonic() + args.outage_seconds
            # The last one is killed while the waiting events are delivered.
            for node in network.nodes[:-1]:
                restart(node)
            time.sleep(max(until_s - time.monotonic(), 0))
            print(f"{state(network.nodes[0]).get('waiting')} events wait", flush=True)
            receiver.start()
            resumed = time.monotonic()
            time.sleep(6)
            restart(network.nodes[-1])
        finally:
            is_done.set()
        moves = sum(driver.result() for driver in drivers)
        wait_for_delivery(network, 300)
        print(f"all are delivered {time.monotonic() - resumed:.0f} s after the receiver's return")

        received: dict[str, list[Expected]] = defaultdict(list)
        for _, it in receiver.events():
            received[it["subject"]].append((it["kind"], it.get("fence", ""), it["time"]))
        wrong = sorted(it for it in {*expected, *received} if received[it] != expected[it])
        for subject in wrong[:3]:
            print(f"{subject}: {received[subject]}\n  instead of {expected[subject]}")
        check(not wrong, f"the events of {len(wrong)} vehicles are wrong")
        count = sum(map(len, received.values()))
        print(f"{moves} moves gave {count} events, with {len(receiver.arrivals) - count} repeats")


def restart(node: Node) -> None:
    node.kill()
    time.sleep(5)
    node.start()
    until(f"node {node.number} is ready", 120, node.is_ready)
    time.sleep(10)
    print(f"node {node.number} was killed and is back", flush=True)


def move_rate(network: Fleet, bodies: list[list[bytes]], mode: str, seconds: float) -> float:
    """Returns the moves per second of one client for each list of bodies."""

    def load(number: int) -> int:
        node, count = network.nodes[number % len(network.nodes)], 0
        while time.monotonic() < started + seconds:
            body = bodies[number][count % len(bodies[number])]
            response = node.request("POST", "positions", body, nomad_mode=mode)
            check(response.body.count(b'"status":204') == BATCH, str(response))
            count += 1
        return count * BATCH

    started = time.monotonic()
    rate = sum(network.map(load, range(len(bodies)))) / (time.monotonic() - started)
    queues = ["nomad_outbox_entries", "nomad_live_objects"]
    until("the moves are replicated", 60, lambda: not any(map(network.metric, queues)))
    return rate


def jitter(sites: Sites) -> list[list[bytes]]:
    """Returns the requests of three clients. Every other vehicle is in a fence, and none crosses."""

    def body(start: int, step: float) -> bytes:
        fractions = ((it, (0.3 if it % 2 else 0.8) + step) for it in range(start, start + BATCH))
        moves = [report(it, sites.at(home_site(sites, it), at, at)) for it, at in fractions]
        return json.dumps(moves).encode()

    starts = [range(client * 3 * BATCH, (client + 1) * 3 * BATCH, BATCH) for client in range(3)]
    return [[body(start, step) for step in (0, 0.05) for start in own] for own in starts]


def rates(args: argparse.Namespace) -> None:
    """Moves that cross no border, in groups of three that take turns."""
    rows = {
        "no trigger": (args.binary, 100_000, False),
        "10,000 fences": (args.binary, 10_000, True),
        "100,000 fences": (args.binary, 100_000, True),
    } | ({"--baseline": (args.baseline, 100_000, False)} if args.baseline else {})
    with ExitStack() as stack:
        networks, receiver = {}, Receiver()
        for name, (binary, count, has_trigger) in rows.items():
            network, sites = stack.enter_context(fleet(binary, 3, **SETTINGS)), Sites(count)
            network.add_groups(grid(1, 1))
            sites.store(network)
            park(network, sites)
            if has_trigger:
                create_trigger(network, sites, webhook=receiver.url)
            move_rate(network, jitter(sites), "safe", 2)
            if has_trigger:
                wait_for_delivery(network, 60)
            networks[name] = network, jitter(sites)
        delivered = len(receiver.arrivals)
        for mode in ["safe", "live"]:
            found: dict[str, list[float]] = defaultdict(list)
            for _ in range(args.rounds):
                for name, (network, bodies) in networks.items():
                    found[name].append(move_rate(network, bodies, mode, 2))
            for name, own in found.items():
                ratios = sorted(a / b for a, b in zip(own, found["no trigger"], strict=True))
                print(
                    f"{mode} {name:>15}: {statistics.median(own):8.0f} moves/s,",
                    f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})",
                    flush=True,
                )
        check(len(receiver.arrivals) == delivered, "a move has crossed a border")
        for name, (network, _) in networks.items():
            print(f"{name:>15}: {network.metric('nomad_resident_bytes') / 3e6:.0f} MB per node")


def latency(args: argparse.Namespace) -> None:
    """From a safe move's request to its event's arrival, at 1,000 events a second."""
    sites, receiver, seconds, tick_s, per_tick = Sites(100_000), Receiver(), 20, 0.01, 10
    with fleet(args.binary, 3, **SETTINGS) as network, ThreadPoolExecutor(32) as pool:
        network.add_groups(grid(1, 1))
        sites.store(network)
        park(network, sites)
        create_trigger(network, sites, webhook=receiver.url)
        time.sleep(3)
        started, requests = time.time(), []
        for tick in range(round(seconds / tick_s)):
            # The times are those of the schedule, so a late request counts too.
            due, moves = started + tick * tick_s, []
            for count in range(tick * per_tick, (tick + 1) * per_tick):
                vehicle, fraction = count % VEHICLES, 0.8 if count // VEHICLES % 2 else 0.3
                at = sites.at(home_site(sites, vehicle), fraction, fraction)
                moves.append(report(vehicle, at, recordedAt=int(due * 1_000)))
            time.sleep(max(due - time.time(), 0))
            requests.append(pool.submit(send, network, moves))
        for request in requests:
            request.result()
        wait_for_delivery(network, 60)
        delays = sorted(at * 1_000 - event["time"] for at, event in receiver.events())
        check(len(delays) == len(requests) * per_tick, f"there are {len(delays)} events")
        shown = (f"p{it} {delays[len(delays) * it // 100]:.1f} ms" for it in (50, 95, 99))
        print(f"{len(delays)} events: {', '.join(shown)}, at most {delays[-1]:.0f} ms")


def feed(args: argparse.Namespace) -> None:
    """The kind `report` at 1,000 reports a second, and then through the kill of a node."""
    seconds, tick_s, per_tick, trucks = 20, 0.01, 10, 800
    receiver = Receiver()
    with fleet(args.binary, 3, **SETTINGS) as network, ThreadPoolExecutor(32) as pool:
        network.add_groups(grid(1, 1))
        rule = {"subjects": "vehicle:", "kinds": ["report"], "fields": ["n"], "webhook": receiver.url}
        send(network, [report(truck, (1, 1), recordedAt=int(time.time() * 1_000)) for truck in range(trucks)])
        response = network.nodes[0].request("PUT", TRIGGER, json.dumps(rule).encode())
        check(response.status == 201 and json.loads(response.body)["ready"], str(response))
        ticks = round(seconds / tick_s)
        count = ticks * per_tick

        def has_all_events() -> bool:
            return len(receiver.arrivals) >= count and len(receiver.events()) >= count

        for turn, title in enumerate(["without a failure", "with a node killed after 5 s"]):
            started, requests = time.time(), []
            receiver.arrivals.clear()
            for tick in range(ticks):
                due = started + tick * tick_s
                first = (turn * ticks + tick) * per_tick
                moves = [
                    report(number % trucks, (1, 1), recordedAt=int(due * 1_000)) | {"patch": {"n": number}}
                    for number in range(first, first + per_tick)
                ]
                time.sleep(max(due - time.time(), 0))
                if turn == 1 and tick == ticks // 4:
                    network.nodes[2].kill()
                requests.append(pool.submit(send, network, moves))
            for request in requests:
                request.result()
            until("all events have arrived", 120, has_all_events)
            events = receiver.events()
            numbers = sorted(event["fields"]["n"] for _, event in events)
            check(numbers == [*range(turn * count, (turn + 1) * count)], "a report lacks its event, or has two")
            delays = sorted(at * 1_000 - event["time"] for at, event in events)
            shown = (f"p{it} {delays[len(delays) * it // 100]:.0f} ms" for it in (50, 99))
            print(f"{title}: {count} events, {', '.join(shown)}, at most {delays[-1]:.0f} ms", flush=True)
            if turn == 0:
                wait_for_delivery(network, 60)


def memory(args: argparse.Namespace) -> None:
    """The growth of one node's resident memory with the fences, and with waiting events."""

    def resident(network: Fleet) -> float:
        # The allocator returns unused pages within ten seconds.
        time.sleep(12)
        return network.metric("nomad_resident_bytes")

    sites, laps = Sites(100_000), 20
    with fleet(args.binary, 1) as network:
        network.add_groups(grid(1, 1))
        sites.store(network)
        park(network, sites)
        before = resident(network)
        create_trigger(network, sites)
        loaded = resident(network)
        print(f"{(loaded - before) / sites.count:.0f} bytes per fence of four corners")
        for lap in range(laps):
            at = 0.8 if lap % 2 else 0.3
            moves = [report(it, sites.at(home_site(sites, it), at, at)) for it in range(VEHICLES)]
            send(network, moves)
        count = laps * VEHICLES
        until("all events wait", 60, lambda: state(network.nodes[0])["waiting"] == count)
        print(f"{(resident(network) - loaded) / count:.0f} bytes per waiting event, of {count}")


def main() -> None:
    steps = {step.__name__: step for step in [outage, rates, latency, feed, memory]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--baseline", help="another program for `rates`, without a trigger")
    parser.add_argument("--rounds", type=int, default=5, help="turns of each network in `rates`")
    parser.add_argument("--outage-seconds", type=int, default=300, help="of the receiver")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(steps))
    args = parser.parse_args()
    for unknown in set(args.steps) - set(steps):
        parser.error(f"there is no step {unknown!r}, only {', '.join(steps)}")
    for name in args.steps or steps:
        print(f"--- {name}: {steps[name].__doc__}", flush=True)
        steps[name](args)


if __name__ == "__main__":
    main()
