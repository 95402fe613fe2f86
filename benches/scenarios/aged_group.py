"""A group of three with a long history, and the 10,000 vehicles that report to it. Its directory outlasts a run."""

import itertools
import json
import random
import re
import shutil
import subprocess
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout, suppress
from functools import cache
from pathlib import Path

from fleet import Fleet, Node, check, until
from history import INTERVAL_MS, RULE, create, now_ms, timed_report
from triggers import BATCH, VEHICLES, Json, Sites, create_trigger, send

HOUR_MS = 3_600_000
FULL_LEN = HOUR_MS // INTERVAL_MS
MIB = 1 << 20
CACHE_BYTES = 32 * MIB
MEMORY_BYTES_MAX = 1_024 * MIB
RETENTION_DAYS = 365
STEP_TIMEOUT_S = 7_200
SAMPLED = range(0, VEHICLES, 499)
# Stored hours repeat this many routes, so that filling a store takes little of the processor.
ROUTES = 997
SETTINGS: dict[str, object] = {
    "NODE_STORAGE_CACHEBYTES": CACHE_BYTES,
    "OVERLAY_BANDWIDTH": "1GiB",
    "SPATIAL_SETTLERATE": 10_000,
    "GROUP_REMOVEAFTER": "24h",
    "GROUP_QUORUMLOSSGRACE": "30s",
}


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number >> 7)


def zigzag(number: int) -> int:
    return 2 * number if number >= 0 else -2 * number - 1


def encode_segment(start_ms: int, samples: list[Json]) -> bytes:
    """Returns a segment of format 2. The samples have six decimals, and times from the start of the hour."""
    last: dict[str, int] = {}

    def value(axis: str, number: float) -> bytes:
        integer, before = round(number * 1e6), last.get(axis)
        last[axis] = integer
        return b"\x09" + varint(zigzag(integer)) if before is None else varint(11 + zigzag(integer - before))

    parts = [b"\2", varint(len(samples))]
    parts += [value(axis, bound(it[axis] for it in samples)) for axis in "xy" for bound in (min, max)]
    parts.append(b"\0")
    time_ms = step_ms = 0
    for it in samples:
        step = start_ms + it["time"] - time_ms
        parts += [varint(2 * zigzag(step - step_ms)), value("x", it["x"]), value("y", it["y"])]
        step_ms = step if time_ms else 0
        time_ms += step
    return b"".join(parts)


def position(vehicle: int, time_ms: int) -> Json:
    move = timed_report(vehicle, time_ms)
    return {"time": time_ms, "x": move["x"], "y": move["y"]}


@cache
def route(number: int, length: int) -> list[Json]:
    """The positions of a stored hour, with times from its start. Like real ones, they hardly compress."""
    rng = random.Random(number)
    x, y, samples = rng.uniform(1, 9), rng.uniform(1, 9), []
    for step in range(length):
        x, y = x + rng.uniform(-0.003, 0.003), y + rng.uniform(-0.003, 0.003)
        samples.append({"time": step * INTERVAL_MS + rng.randrange(900), "x": round(x, 6), "y": round(y, 6)})
    return samples


def route_number(vehicle: int, age: int) -> int:
    """The route of a vehicle in the hour that was stored as number `age`."""
    return (vehicle * 101 + age) % ROUTES


def received_bytes(pid: int) -> int:
    """Returns the bytes that a process has received on its open TCP connections."""
    sockets = subprocess.check_output(["ss", "-tinpHO"], text=True).splitlines()
    own = "".join(it for it in sockets if f"pid={pid}," in it)
    return sum(map(int, re.findall(r"bytes_received:(\d+)", own)))


def process_figure(pid: int, file: str, name: str) -> int:
    """Returns a number from /proc; 0 if the process has ended."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/{file}").read_text().splitlines():
            if line.startswith(f"{name}:"):
                return int(line.split()[1])
    return 0


def poll(what: str, probe: Callable[[], object]) -> None:
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while not probe():
        check(time.monotonic() < deadline, f"{what}: not within {STEP_TIMEOUT_S} s")
        time.sleep(0.5)


class AgedGroup(Fleet):
    def __init__(self, binary: str, directory: Path) -> None:
        # The base class announces a temporary directory, which stays unused.
        with redirect_stdout(None):
            super().__init__(binary, 3, SETTINGS | {"NETWORK_NAME": directory.name, "XDG_RUNTIME_DIR": directory})
        self.network.forget()
        directory.mkdir(parents=True, exist_ok=True)
        self.network.directory = str(directory)
        self.directory = directory
        path = directory / "state.json"
        # `hours` has the number of positions of each stored hour, backwards from `last_ms`.
        new = {"last_ms": (now_ms() // HOUR_MS - 2) * HOUR_MS, "hours": [], "steps": {}, "started": 0}
        self.state: Json = json.loads(path.read_text()) if path.exists() else new
        # What the sampled vehicles have reported in this run.
        self.reported: dict[int, list[Json]] = {it: [] for it in SAMPLED}
        self.command_pid = 0
        self.slowest_report_s = 0.0

    def save(self) -> None:
        (self.directory / "state.json").write_text(json.dumps(self.state))

    def start_node(self, number: int | None = None) -> Node:
        """Starts a node on its directory, or else a new one."""
        if number is None:
            number = self.state["started"]
            self.state["started"] += 1
            self.save()
        node = Node(number, str(self.directory), self.binary, self.running(), self.settings)
        self.nodes.append(node)
        return node

    def destroy(self, node: Node) -> None:
        node.kill()
        self.nodes.remove(node)
        shutil.rmtree(self.directory / str(node.number))

    def open(self) -> None:
        for number in range(self.state["started"]):
            if (self.directory / str(number)).exists():
                self.start_node(number)
        self.complete()

    def complete(self) -> None:
        """Starts new nodes until there are three."""
        while len(self.nodes) < self.group_size:
            poll("the new node is ready", self.start_node().is_ready)
        self.await_members()

    def close(self) -> None:
        for node in self.nodes:
            node.kill()

    def await_members(self) -> None:
        def is_stable(node: Node) -> bool:
            state = node.status() if node.is_ready() else {}
            has_all = len(state.get("members", [])) == len(self.running())
            return has_all and not state.get("change") and state["outbox"]["entries"] == 0

        poll("the running nodes are the members", lambda: all(map(is_stable, self.running())))

    def await_repair(self, node: Node) -> None:
        """Waits until a node that has just started has compared its replicas with those of a member."""

        def is_repaired() -> bool:
            repair = node.status().get("repair", {})
            return bool(repair.get("lastCompared")) and repair["left"] == 0

        self.await_members()
        poll("the replicas are equal", is_repaired)

    def command(self, *arguments: str) -> None:
        url = f"http://127.0.0.1:{self.running()[0].rest}"
        log = self.directory / "commands.log"
        with log.open("ab") as output:
            process = subprocess.Popen([self.binary, *arguments, "--url", url], stdout=output, stderr=output)
        self.command_pid = process.pid
        check(process.wait(STEP_TIMEOUT_S) == 0, f"nomad {arguments[0]} has failed: see {log}")

    def kill_and_remove(self, node: Node) -> None:
        member = node.status()["nodeId"]
        node.kill()
        survivor = self.running()[0]
        until("it is missed", 60, lambda: any(it["state"] != "alive" for it in survivor.status()["members"]))
        self.command("remove", member, "--within", f"{STEP_TIMEOUT_S}s")
        self.await_members()

    def create_rules(self) -> None:
        if self.nodes[0].request("GET", RULE).status == 404:
            sites = Sites(4)
            sites.store(self)
            create_trigger(self, sites)
            create(self, RULE, retention=f"{RETENTION_DAYS}d")

    def store_hour(self, length: int) -> int:
        """Puts one more segment for each vehicle, as an object. Returns the bytes of their ids and values."""
        age = len(self.state["hours"])
        start_ms = self.state["last_ms"] - age * HOUR_MS
        hour = time.strftime("%Y%m%d%H", time.gmtime(start_ms // 1_000))

        segments = [encode_segment(start_ms, route(it, length)) for it in range(ROUTES)]
        values = [b64encode(it).decode() for it in segments]
        common = {
            "contentType": "application/vnd.nomad.history",
            "ttl": (start_ms + HOUR_MS) // 1_000 + RETENTION_DAYS * 86_400,
        }
        ids = [f"history:vehicle:{it}/{hour}" for it in range(VEHICLES)]
        routes = [route_number(it, age) for it in range(VEHICLES)]
        puts = [{"put": {"id": name, "value": values[it], **common}} for it, name in zip(routes, ids, strict=True)]
        batches = [puts[it : it + 200] for it in range(0, VEHICLES, 200)]
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(lambda batch: send(self, batch, "batch"), batches))
        self.state["hours"].append(length)
        self.save()
        return sum(map(len, ids)) + sum(len(segments[it]) for it in routes)

    def report(self, first: int, time_ms: int) -> None:
        vehicles = range(first, first + BATCH)
        moves = [timed_report(it, time_ms) for it in vehicles]
        started = time.monotonic()
        # Like a load balancer. A lone survivor takes the reports in any state.
        send(self, moves, ready_only=len(self.running()) > 1)
        self.slowest_report_s = max(self.slowest_report_s, time.monotonic() - started)
        for vehicle in set(SAMPLED).intersection(vehicles):
            self.reported[vehicle].append(position(vehicle, time_ms))

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Each vehicle sends a safe report every ten seconds, or as often as the group takes it."""
        is_done = threading.Event()

        def drive() -> None:
            for first in itertools.cycle(range(0, VEHICLES, BATCH)):
                # The thinning retains one report of each second.
                if is_done.wait(1 - time.time() % 1):
                    return
                self.report(first, now_ms())

        with ThreadPoolExecutor(1) as pool:
            driver = pool.submit(drive)
            try:
                yield
            finally:
                is_done.set()
            driver.result()

    def measure(self, work: Callable[[], object]) -> dict[str, float]:
        """Returns the work's time, and the peak of any node's or command's own memory beyond the caches."""
        started = time.monotonic()
        peak_bytes = 0
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(work)
            while not done.done():
                pids = [self.command_pid, *(node.process.pid for node in self.running())]
                peak_bytes = max(peak_bytes, *(1_024 * process_figure(it, "status", "RssAnon") for it in pids))
                time.sleep(0.05)
            done.result()
        check(peak_bytes <= MEMORY_BYTES_MAX, f"a process has taken {peak_bytes // MIB} MiB")
        return {"peak MiB": (peak_bytes - CACHE_BYTES) / MIB, "seconds": time.monotonic() - started}

    def track(self, vehicle: int, from_ms: int, to_ms: int) -> list[Json]:
        items: list[Json] = []
        node = random.choice(self.running())
        while from_ms:
            page = node.request("GET", f"history?id=vehicle:{vehicle}&from={from_ms}&to={to_ms}").json()
            items += page["items"]
            from_ms = page["next"]
        return items

    def check_tracks(self, source: "AgedGroup") -> None:
        """Compares the sampled tracks with what `source` has stored and reported."""
        for vehicle in SAMPLED:
            stored = [
                it | {"time": source.state["last_ms"] - age * HOUR_MS + it["time"]}
                for age, length in reversed(list(enumerate(source.state["hours"])))
                for it in route(route_number(vehicle, age), length)
            ]
            for expected in filter(None, [stored, source.reported[vehicle]]):
                found = self.track(vehicle, expected[0]["time"], expected[-1]["time"])
                check(found == expected, f"vehicle {vehicle}: {len(found)} positions differ from {len(expected)}")
