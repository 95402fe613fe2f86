"""The rows of the table, by the network on which they are counted."""

import csv
import itertools
import random
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import workloads
from callgrind import Meter, Profile, read_profile, write_launcher
from fleet import WORLD, Fleet, Node, check, fleet, until
from interfaces import Client, Grpc, Request, Rest, Stream
from workloads import Requests, Vehicle

INTERFACES: dict[str, Callable[[Node], Client]] = {"rest": Rest, "grpc": Grpc, "stream": Stream}
# One worker thread, and timers that do not fire during a row, or seldom.
SETTINGS = {
    "TOKIO_WORKER_THREADS": 1,
    "GROUP_MAXROUNDTRIP": "2s",
    "SCHEDULE_HEALTHCHECK": "1h",
    "SCHEDULE_DBCLEANUP": "1h",
    "SCHEDULE_LEDGERCLEANUP": "1h",
    "SPATIAL_TICK": "1s",
    "SPATIAL_PERSISTEVERY": "60s",
    "LIMITS_REQUESTTIMEOUT": "60s",
    "NETWORK_BALANCE": "off",
}
EARTH = {"NODE_WORLD_KIND": "earth", "TRACKERS_OSMAND": "true"}
VEHICLES = 128
REPORTS = 512
# For the work that follows the responses.
SETTLE_S = 0.3
# A consumer takes the events after so many reports.
REPORTS_PER_PAGE = 128


def has_compared(node: Node, members: int) -> bool:
    return bool(node.figures().get("nomad_repair_comparisons_total", 0) >= members)


@dataclass
class Run:
    binary: Path
    dumps: Path
    only: re.Pattern[str]
    # Takes a row's name, and its instructions per operation.
    on_row: Callable[[str, Profile], None]
    meter: Meter = field(init=False)

    def wants(self, *rows: str) -> bool:
        return any(self.only.search(row) for row in rows)

    def record(self, row: str, profiles: list[Profile], operations: int) -> None:
        total = Profile()
        for profile in profiles:
            total.update(profile)
        self.on_row(row, Profile({name: round(count / operations) for name, count in total.items()}))

    def start_counting(self, nodes: list[Node], warm_up: Callable[[], object]) -> None:
        """The warm-up lets the timers that follow the load end, and valgrind translate the code."""
        # Once after a start, each member compares its store with each other one's.
        for node in nodes:
            until("the members have compared their stores", 180, partial(has_compared, node, len(nodes) - 1))
        self.meter = Meter((node.process.pid for node in nodes), self.dumps)

        def has_warmed_up() -> bool:
            # The translation can delay the first rounds beyond their deadlines, and cause an election.
            with suppress(SystemExit):
                warm_up()
                return True
            return False

        for _ in range(2):
            until("the warm-up succeeds", 120, has_warmed_up)
            time.sleep(2)
        self.meter.measure_idle()

    def count_requests(self, name: str, node: Node, requests: Requests, count: int, interfaces: str, widths: str = "1 16") -> None:
        """Counts a row for each interface, and each number of requests in a step."""
        for interface, width in itertools.product(interfaces.split(), map(int, widths.split())):
            row = f"{name}-{interface}-{width}"
            if not self.wants(row):
                continue
            client = INTERFACES[interface](node)
            # The requests are built first, so that the steps follow each other at once.
            steps = [list(itertools.islice(requests, width)) for _ in range(count // width + count // 4 // width)]
            is_live = steps[0][0].mode == "live"

            def send(steps: list[list[Request]], client: Client = client, is_live: bool = is_live) -> None:
                for step in steps:
                    client.step(step)
                # An object that rests for a second is persisted.
                time.sleep(0 if is_live else SETTLE_S)

            send(steps[count // width :])
            self.record(row, self.meter.count(partial(send, steps[: count // width]), row), count)


@contextmanager
def counted_fleet(run: Run, group_size: int, **settings: object) -> Iterator[Fleet]:
    launcher = write_launcher(run.binary, run.dumps, counts_at_start=False)
    with fleet(str(launcher), group_size, **SETTINGS, **settings) as network:
        yield network


def send_reports(fleets: list[tuple[Node, list[Vehicle]]], count: int, width: int) -> None:
    """Sends `count` reports to each node, and takes their events."""
    senders = [(Rest(node), itertools.cycle(vehicles)) for node, vehicles in fleets]
    for sent in range(width, count + 1, width):
        for client, vehicles in senders:
            client.step([next(vehicles).report() for _ in range(width)])
        if sent % REPORTS_PER_PAGE == 0:
            time.sleep(SETTLE_S)
            workloads.consume_events(fleets[0][0])
    time.sleep(SETTLE_S)


def count_import(run: Run, node: Node, rows: int) -> None:
    """Counts the command and the nodes, per row of a CSV file."""
    row, file, rng = f"import-{rows}", run.dumps / "import.csv", random.Random(4)
    with file.open("w", newline="") as lines:
        places = ((f"shop:{rows}:{n}", *workloads.in_city(rng.random(), rng.random()), f"Shop {n}", n % 5) for n in range(rows))
        csv.writer(lines).writerows([("id", "lon", "lat", "name", "rating"), *places])
    launcher = write_launcher(run.binary, run.dumps, counts_at_start=True)
    command = Profile()

    def import_file() -> None:
        arguments = [str(launcher), "import", str(file), "--url", f"http://127.0.0.1:{node.rest}"]
        with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            output, _ = process.communicate()
            check(process.returncode == 0, f"nomad import: exit {process.returncode}: {output!r}")
        command.update(read_profile((run.dumps / f"{process.pid}.out").replace(run.dumps / f"{row}.command")))
        time.sleep(SETTLE_S)

    run.record(row, [*run.meter.count(import_file, row), command], rows)


def fleet_rows(run: Run) -> None:
    """Three nodes on Earth, with a history rule, a trigger and 1,000 fences."""
    with counted_fleet(run, 3, **EARTH) as network:
        network.add_groups([workloads.in_city(0.5, 0.5)])
        node, vehicles = network.nodes[0], [Vehicle(number) for number in range(VEHICLES)]
        workloads.load_city(node)
        workloads.load_tracks(node, vehicles)
        run.start_counting(network.nodes, lambda: send_reports([(node, vehicles)], VEHICLES, 16))
        for width in (16, 1):
            if run.wants(row := f"report-{width}"):
                profiles = run.meter.count(partial(send_reports, [(node, vehicles)], REPORTS, width), row)
                run.record(row, profiles, REPORTS)
                run.record(f"{row}-busiest", [max(profiles, key=Profile.total)], REPORTS)
        run.count_requests("history", node, workloads.history_reads(vehicles), 64, "rest", "1")
        run.count_requests("visits", node, workloads.visit_searches(vehicles), 16, "rest", "1")
        run.count_requests("upload-100", node, (it.upload(100) for it in vehicles), 16, "rest", "1")


def group_rows(run: Run) -> None:
    """Three nodes, with safe operations."""
    with counted_fleet(run, 3, **EARTH) as network:
        network.add_groups([workloads.in_city(0.5, 0.5)])
        node = network.nodes[0]
        workloads.load_keys(node, 100)
        workloads.load_keys(node, 65_536)
        run.start_counting(network.nodes, lambda: workloads.load_keys(node, 100))
        for name, requests in (("update", workloads.updates), ("get", workloads.gets)):
            run.count_requests(f"{name}-100B", node, requests(100), 256, "rest grpc stream")
            run.count_requests(f"{name}-64KiB", node, requests(65_536), 32, "rest grpc stream", "1")
        run.count_requests("transaction-2", node, workloads.transactions(2), 64, "rest grpc")
        run.count_requests("transaction-32", node, workloads.transactions(32), 8, "rest grpc", "1")
        for rows in (100, 2000):
            if run.wants(f"import-{rows}"):
                count_import(run, node, rows)


def node_rows(run: Run) -> None:
    """One node on the plane, with 20,000 points and 1,600 polygons."""
    with counted_fleet(run, 1) as network:
        network.add_groups([(WORLD / 2, WORLD / 2)])
        node, every = network.nodes[0], "rest grpc stream"
        workloads.load_plane(node)
        # The query reads each polygon once, so that all are in the cache.
        every_polygon = f"intersects?bbox=0,0,{WORLD},{WORLD}&count=true"
        run.start_counting(network.nodes, lambda: node.request("GET", every_polygon).json())
        run.count_requests("nearest-10", node, workloads.nearest(10), 512, every)
        run.count_requests("nearest-1000", node, workloads.nearest(1000), 16, every, "1")
        run.count_requests("polygons", node, workloads.polygons_at_points(), 512, every)
        run.count_requests("move", node, workloads.moves(range(workloads.LIVE_OBJECTS, 192), "safe"), 512, every)
        run.count_requests("live-move", node, workloads.moves(range(workloads.LIVE_OBJECTS), "live"), 1024, every)


def network_rows(run: Run) -> None:
    """Three groups with the load of `report-16` each. Only the group that commits the network's table is counted."""
    with counted_fleet(run, 3, **EARTH) as network:
        for third in range(3):
            network.add_groups([workloads.in_city((third + 0.5) / 3, 0.5)])
            network.binary = str(run.binary)
        workloads.load_city(network.nodes[0])
        fleets = [
            (group.members[0], [Vehicle(third * VEHICLES + number, third) for number in range(VEHICLES)])
            for third, group in enumerate(network.groups)
        ]
        for node, vehicles in fleets:
            workloads.load_tracks(node, vehicles)

        def warm_up() -> None:
            send_reports(fleets, VEHICLES, 16)
            time.sleep(10)

        run.start_counting(network.groups[0].members, warm_up)
        row = "three-groups-report-16-busiest"
        run.record(row, [max(run.meter.count(lambda: send_reports(fleets, REPORTS, 16), row), key=Profile.total)], REPORTS)


NETWORKS = {"fleet": fleet_rows, "group": group_rows, "node": node_rows, "network": network_rows}
