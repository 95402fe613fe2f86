#!/usr/bin/env python3
"""History on networks of node processes: a run with failures, and benchmarks."""

import argparse
import json
import math
import random
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from fleet import WORLD, Fleet, Point, check, fleet, grid, until
from postgres import Postgres, postgres
from triggers import BATCH, VEHICLES, Json, report, restart, send

RULE = "history/rules/fleet"
INTERVAL_MS = 10_000
DAY_MS = 86_400_000
DAY_LEN = DAY_MS // INTERVAL_MS
# The number of positions at which a node stores a vehicle's list.
FLUSH_LEN = 32


def now_ms() -> int:
    return round(time.time() * 1_000)


def timed_report(vehicle: int, time_ms: int) -> Json:
    """Each vehicle drives a circle of its own in ten minutes. Some circles cross a cell's border."""
    angle = math.tau * time_ms / 600_000
    x, y = (0.1 + (vehicle * step) % 1 * (WORLD - 0.2) for step in (0.754877666, 0.569840291))
    at: Point = (x + 0.05 * math.cos(angle), y + 0.05 * math.sin(angle))
    return report(vehicle, at, recordedAt=time_ms)


def create(network: Fleet, path: str, **options: object) -> None:
    node = network.nodes[0]
    response = node.request("PUT", path, json.dumps({"subjects": "vehicle:", **options}).encode())
    check(response.status == 201, str(response))
    until("the rule is ready", 60, lambda: node.request("GET", path).json()["ready"])


def wait_for_flushes(network: Fleet) -> None:
    """Polls more often than `until`, since this time counts."""
    deadline = time.monotonic() + 120
    while network.nodes[0].request("GET", RULE).json()["waiting"]:
        check(time.monotonic() < deadline, "the positions are not flushed")
        time.sleep(0.02)


def outage(args: argparse.Namespace) -> None:
    """10,000 vehicles report every ten seconds while nine nodes are killed in turn."""
    acknowledged: dict[str, list[Json]] = defaultdict(list)
    is_done = threading.Event()
    clients = 20

    def drive(network: Fleet, client: int, start_ms: int) -> int:
        """Returns the longest time from a report's schedule to its acknowledgement."""
        due_ms, delay_ms = start_ms + client * INTERVAL_MS // clients, 0
        # Buffers of different lengths spread the flushes over the run.
        times = [due_ms - INTERVAL_MS * it for it in range(FLUSH_LEN * client // clients, -1, -1)]
        while not is_done.wait(max(due_ms - now_ms(), 0) / 1_000):
            moves = [timed_report(it, at) for it in range(client, VEHICLES, clients) for at in times]
            for first in range(0, len(moves), BATCH):
                send(network, moves[first : first + BATCH])
            for it in moves:
                acknowledged[it["id"]].append({"time": it["recordedAt"], "x": it["x"], "y": it["y"]})
            delay_ms = max(delay_ms, now_ms() - due_ms)
            due_ms += INTERVAL_MS
            times = [due_ms]
        return delay_ms

    with fleet(args.binary, 3) as network, ThreadPoolExecutor(clients) as pool:
        network.add_groups(grid(3, 1))
        create(network, RULE, retention="1h")
        drivers = [pool.submit(drive, network, it, now_ms()) for it in range(clients)]
        try:
            time.sleep(30)
            for node in network.nodes:
                restart(node)
        finally:
            is_done.set()
        delay_ms = max(driver.result() for driver in drivers)
        waiting = network.nodes[0].request("GET", RULE).json()["waiting"]

        def is_equal(name: str) -> bool:
            page = random.choice(network.nodes).request("GET", f"history?id={name}").json()
            return bool(page == {"items": acknowledged[name], "next": None, "dropped": 0})

        equal = sum(network.map(is_equal, acknowledged))
        check(equal == VEHICLES, f"only {equal} tracks equal their reports")
        count = sum(map(len, acknowledged.values()))
        print(f"{equal} tracks have all {count} reports, of which {waiting} were in no segment yet")
        print(f"the slowest report took {delay_ms / 1_000:.1f} s, with its retries")


def report_rate(network: Fleet, start_ms: int, has_history: bool) -> float:
    """Three clients send 32 reports for each of their 1,000 vehicles. The flushes count too."""

    def body(client: int, lap: int) -> bytes:
        vehicles = range(client * BATCH, (client + 1) * BATCH)
        moves = [timed_report(it, start_ms + lap * INTERVAL_MS) for it in vehicles]
        return json.dumps(moves).encode()

    def load(client: int) -> None:
        for moves in bodies[client]:
            node = network.nodes[client]
            response = node.request("POST", "positions?upsert=true", moves, nomad_mode="safe")
            check(response.body.count(b'"status":20') == BATCH, str(response))

    bodies = [[body(client, lap) for lap in range(FLUSH_LEN)] for client in range(3)]
    started = time.monotonic()
    network.map(load, range(3))
    if has_history:
        wait_for_flushes(network)
    return 3 * BATCH * FLUSH_LEN / (time.monotonic() - started)


def show(found: dict[str, list[float]], baseline: str, unit: str) -> None:
    """Prints each median, and the median and the range of each round's ratio to the baseline."""
    for name, own in found.items():
        ratios = sorted(a / b for a, b in zip(own, found[baseline], strict=True))
        print(
            f"{name:>28}: {statistics.median(own):9.2f} {unit},",
            f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})",
            flush=True,
        )


def rates(args: argparse.Namespace) -> None:
    """Safe reports with times ten seconds apart, in groups of three that take turns."""
    binaries = dict.fromkeys(["no rule", "history", "silence"], args.binary)
    binaries |= {"--baseline": args.baseline} if args.baseline else {}
    with ExitStack() as stack:
        networks = {name: stack.enter_context(fleet(it, 3)) for name, it in binaries.items()}
        for network in networks.values():
            network.add_groups(grid(1, 1))
        create(networks["history"], RULE, retention="30d")
        create(networks["silence"], "triggers/quiet", silentMs=30 * DAY_MS)
        found: dict[str, list[float]] = defaultdict(list)
        first_ms = (now_ms() // DAY_MS - 1) * DAY_MS
        for turn in range(args.rounds + 1):
            for name, network in networks.items():
                start_ms = first_ms + turn * FLUSH_LEN * INTERVAL_MS
                found[name].append(report_rate(network, start_ms, name == "history"))
                # What a group still does afterwards must not slow the next one.
                time.sleep(2)
        show({name: own[1:] for name, own in found.items()}, "no rule", "reports/s")


def select_day(database: Postgres, vehicle: int, start_ms: int, is_binary: bool) -> None:
    received = database.query("track", [f"vehicle:{vehicle}", start_ms, start_ms + DAY_MS - 1], is_binary)
    check(f"SELECT {DAY_LEN}".encode() in received[-40:], repr(received[-300:]))


def reads(args: argparse.Namespace) -> None:
    """A day of one vehicle, among one day and ten days of 50 vehicles, beside PostgreSQL."""
    vehicles = 50
    last_ms = (now_ms() // DAY_MS - 1) * DAY_MS

    def day(vehicle: int, start_ms: int) -> list[Json]:
        return [timed_report(vehicle, start_ms + it * INTERVAL_MS) for it in range(DAY_LEN)]

    def fill(network: Fleet, days: int) -> None:
        def upload(vehicle: int) -> None:
            for start_ms in range(last_ms - (days - 1) * DAY_MS, last_ms + 1, DAY_MS):
                moves = day(vehicle, start_ms)
                for first in range(0, DAY_LEN, 720):
                    send(network, moves[first : first + 720])

        network.add_groups(grid(1, 1))
        create(network, RULE, retention="30d")
        network.map(upload, range(vehicles))
        wait_for_flushes(network)

    def read_day(network: Fleet, vehicle: int, days: int) -> None:
        start_ms = last_ms - random.randrange(days) * DAY_MS
        path = f"history?id=vehicle:{vehicle}&from={start_ms}&to={start_ms + DAY_MS - 1}"
        response = network.nodes[0].request("GET", path)
        check(response.body.count(b"{") == DAY_LEN + 1, str(response))

    def latency_ms(read: Callable[[int], None]) -> float:
        started = time.monotonic()
        for vehicle in range(vehicles):
            read(vehicle)
        return (time.monotonic() - started) * 1_000 / vehicles

    with fleet(args.binary, 3) as small, fleet(args.binary, 3) as large, postgres() as database:
        fill(small, 1)
        fill(large, 10)
        database.execute(
            "CREATE TABLE positions (id text, time int8, x float8, y float8);"
            "CREATE INDEX ON positions (id, time); SET enable_bitmapscan = off;"
            "PREPARE track AS SELECT time, x, y FROM positions"
            " WHERE id = $1 AND time BETWEEN $2 AND $3 ORDER BY time"
        )
        for vehicle in range(vehicles):
            rows = ("{id}\t{recordedAt}\t{x}\t{y}\n".format(**it) for it in day(vehicle, last_ms))
            database.execute("COPY positions FROM STDIN", "".join(rows))
        database.execute("VACUUM (FREEZE, ANALYZE) positions")
        readers: dict[str, Callable[[int], None]] = {
            "nomad": lambda it: read_day(small, it, 1),
            "nomad, ten times the history": lambda it: read_day(large, it, 10),
            "PostgreSQL, as text": lambda it: select_day(database, it, last_ms, is_binary=False),
            "PostgreSQL, binary": lambda it: select_day(database, it, last_ms, is_binary=True),
        }
        found: dict[str, list[float]] = defaultdict(list)
        for _ in range(args.rounds):
            for name, read in readers.items():
                found[name].append(latency_ms(read))
        show(found, "nomad", "ms")
        listed = small.nodes[0].request("GET", "objects?prefix=history:vehicle:0/").json()["items"]
        size = sum(len(it["id"]) + it["size"] for it in listed)
        print(f"{size / DAY_LEN:.1f} bytes per position, in the ids and values of {len(listed)} segments")


def main() -> None:
    steps = {step.__name__: step for step in [outage, rates, reads]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--baseline", help="another program for `rates`, without a rule")
    parser.add_argument("--rounds", type=int, default=11, help="turns in `rates` and `reads`")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(steps))
    args = parser.parse_args()
    for unknown in set(args.steps) - set(steps):
        parser.error(f"there is no step {unknown!r}, only {', '.join(steps)}")
    for name in args.steps or steps:
        print(f"--- {name}: {steps[name].__doc__}", flush=True)
        steps[name](args)


if __name__ == "__main__":
    main()
