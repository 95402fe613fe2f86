#!/usr/bin/env python3
"""Checks networks of up to 100 node processes on one machine. Needs Linux.

Each step prints its measurements. The exit code is 1 if a step misses its bound; the other
steps still run. benches/methods.md describes them.
"""

import argparse
import base64
import json
import math
import random
import resource
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from fleet import Fleet, Group, Node, Response, check, fleet, grid, until

STEPS = ("idle", "sixty", "groups72", "hundred", "snapshots", "outage")

IDLE_RATIO_MAX = 1.3
# Joins and slot handovers open links between groups, which close after up to 45 idle seconds.
IDLE_DELAY_S = 50
# Loopback traffic of other programs, above which a measurement would be meaningless.
NOISE_BYTES_PER_S_MAX = 500
READY_TIMEOUT_S = 60
SNAPSHOTS = 50
SUCCESS_SHARE_MIN = 0.999
# Longer than the nodes need to report a group as unreachable.
OUTAGE_S = 20
OUTAGE_CLIENTS = 8


def expect(what: str, failures: list[str], total: int) -> None:
    """Prints how many requests failed, and fails if any did."""
    print(f"{what}: {len(failures)} of {total} failed")
    check(not failures, f"{what}: {failures[:3]}")


def create_all(network: Fleet, what: str, names: list[str]) -> None:
    """Creates each object through a random node, without a retry."""
    running = network.running()
    responses = network.map(lambda name: random.choice(running).create(name), names)
    expect(what, [str(response) for response in responses if response.status != 201], len(names))


def read_all(network: Fleet, what: str, reads: list[tuple[Node, str]]) -> None:
    """Reads each object through the given node in mode safe, without a retry."""
    responses = network.map(lambda read: read[0].read(read[1]), reads)
    failures = [
        f"{name}: {response}"
        for (_, name), response in zip(reads, responses, strict=True)
        if (response.status, response.body) != (200, name.encode())
    ]
    expect(what, failures, len(reads))


def fill(network: Fleet, count: int) -> dict[str, Group]:
    """Creates `count` objects at each group's site, and returns their homes by id."""
    homes = {f"{group.name}:{number}": group for group in network.groups for number in range(count)}

    def create(name: str) -> Response:
        return random.choice(homes[name].members).create(name, homes[name].site)

    failures = [str(response) for response in network.map(create, homes) if response.status != 201]
    expect("creates", failures, len(homes))
    return homes


def loopback_rate(seconds: float) -> float:
    """Returns the bytes per second on the loopback interface: TCP and UDP, with their headers."""

    def total() -> int:
        lines = (line.split(":") for line in Path("/proc/net/dev").read_text().splitlines())
        return next(int(line[1].split()[0]) for line in lines if line[0].strip() == "lo")

    before, start = total(), time.monotonic()
    time.sleep(seconds)
    return (total() - before) / (time.monotonic() - start)


def idle(network: Fleet, seconds: float) -> None:
    """Grows an empty network to 10, 30 and 60 nodes, and compares their idle traffic."""
    noise = loopback_rate(2)
    check(noise <= NOISE_BYTES_PER_S_MAX, f"other programs send {noise:.0f} B/s over loopback")
    sites, rates = grid(4, 3), []
    for groups in (2, 6, 12):
        network.add_groups(sites[len(network.groups) : groups])
        time.sleep(IDLE_DELAY_S)
        rates.append(loopback_rate(seconds) / len(network.nodes))
        print(f"{len(network.nodes)} nodes: {rates[-1]:.0f} B/s per node")
    ratio = rates[-1] / rates[0]
    print(f"ratio: {ratio:.2f}, at most {IDLE_RATIO_MAX}")
    check(ratio <= IDLE_RATIO_MAX, f"idle traffic per node grows {ratio:.2f} times")


def sixty(network: Fleet) -> None:
    """Creates objects in 12 groups of 5, before and right after one member of each is killed."""
    network.add_groups(grid(4, 3)[len(network.groups) :])
    names = [f"sixty:{number}" for number in range(400)]
    create_all(network, "creates with 60 nodes", names[:200])
    # Some of the victims are founders, and so super-peers, starting with that of the first group.
    for number, group in enumerate(network.groups):
        group.members[number % len(group.members)].kill()
    create_all(network, "creates with 48 nodes", names[200:])
    running = network.running()
    read_all(network, "safe reads", [(random.choice(running), name) for name in names])


def groups72(binary: str) -> None:
    """Queries and reads across 72 groups of one."""
    with fleet(binary, 1) as network:
        network.add_groups(grid(9, 8))
        homes = fill(network, 2)
        queried, failures = network.groups[::7], []
        for group in queried:
            path = f"nearby?x={group.site[0]}&y={group.site[1]}&limit={2 * len(homes)}"
            response = group.members[0].request("GET", path, nomad_mode="safe")
            page = response.json() if response.status == 200 else {"items": []}
            found = sorted(item["id"] for item in page["items"])
            if not page.get("complete") or found != sorted(homes):
                failures.append(f"{len(found)} objects: {response}")
        expect("safe nearby over all groups", failures, len(queried))

        def most_distant(home: Group) -> Node:
            groups = network.groups
            return max(groups, key=lambda group: math.dist(group.site, home.site)).members[0]

        reads = [(most_distant(home), name) for name, home in homes.items()]
        read_all(network, "safe reads through the most distant group", reads)


def hundred(binary: str) -> None:
    """Starts 100 nodes at once, and creates objects as soon as all are ready."""
    # The default window, in place of the short one of the other steps.
    with fleet(binary, 5, BOOTSTRAP_DISCOVERYWINDOW="5s") as network:
        start = time.monotonic()
        started = [network.spawn() for _ in range(100)]
        # Waits past the bound, to report by how much it is missed.
        until("all are ready", 2 * READY_TIMEOUT_S, lambda: all(map(Node.is_ready, started)))
        seconds = time.monotonic() - start
        print(f"100 nodes are ready after {seconds:.1f} s, at most {READY_TIMEOUT_S}")
        names = [f"hundred:{number}" for number in range(1000)]
        create_all(network, "creates", names)
        read_all(network, "safe reads", [(random.choice(started), name) for name in names])
        sizes = Counter(node.status().get("group") for node in started).values()
        print(f"groups by size: {dict(sorted(Counter(sizes).items()))}")
        check(seconds <= READY_TIMEOUT_S, f"the nodes were ready after {seconds:.1f} s")


def move_across_borders(network: Fleet, homes: dict[str, Group], stop: threading.Event) -> None:
    """Moves the objects in turn, each time into the next cell: 200 a second at most."""
    names = list(homes)
    cells = {name: network.groups.index(home) for name, home in homes.items()}
    while True:
        for first in range(0, len(names), 50):
            moves = []
            for name in names[first : first + 50]:
                cells[name] = (cells[name] + 1) % len(network.groups)
                x, y = network.groups[cells[name]].site
                moves.append({"id": name, "x": x, "y": y})
            # A failed move only means one transfer less, and the caller counts transfers.
            body = json.dumps(moves).encode()
            random.choice(network.nodes).request(
                "POST", "positions", body, content_type="application/json"
            )
            if stop.wait(0.25):
                return


def saved_objects(snapshot: bytes) -> list[tuple[str, bytes, str]]:
    """Returns the id, value and position of each object of a snapshot, sorted."""
    objects = (json.loads(line).get("object") for line in snapshot.splitlines())
    return sorted(
        (saved["id"], base64.b64decode(saved["value"]), saved["position"])
        for saved in objects
        if saved
    )


def take_snapshots(network: Fleet, names: list[str]) -> bytes:
    """Takes snapshots until enough of them have overlapped a transfer, and returns the last."""
    transfers = partial(network.metric, "nomad_homes_moves_total")
    until("objects cross borders", 60, transfers)
    expected = [(name, name.encode()) for name in sorted(names)]
    taken, overlapped, failures, snapshot = 0, 0, [], b""
    while overlapped < SNAPSHOTS:
        check(taken < 4 * SNAPSHOTS, f"only {overlapped} of {taken} snapshots met a transfer")
        before = transfers()
        snapshot = network.run(network.nodes[taken % len(network.nodes)], "snapshot")
        taken, overlapped = taken + 1, overlapped + (transfers() > before)
        found = [(name, value) for name, value, _ in saved_objects(snapshot)]
        if found != expected:
            failures.append(f"{len(found)} objects, {len(set(expected) - set(found))} missing")
    print(f"{overlapped} snapshots overlapped a transfer; {transfers():.0f} transfers in all")
    expect("snapshots with each object exactly once", failures, taken)
    return snapshot


def snapshots(binary: str) -> None:
    """Takes snapshots of 3 groups of 3 while objects move, and restores one into 2 groups of 2."""
    with fleet(binary, 3, SPATIAL_SETTLEAFTER="100ms") as network:
        network.add_groups(grid(3, 1))
        homes = fill(network, 334)
        names, stop = list(homes), threading.Event()
        mover = network.network.pool.submit(move_across_borders, network, homes, stop)
        try:
            snapshot = take_snapshots(network, names)
        finally:
            stop.set()
            mover.result()
    with fleet(binary, 2) as network:
        network.add_groups(grid(1, 2))
        network.run(network.nodes[0], "restore", snapshot)
        read_all(network, "safe reads after the restore", [(network.nodes[-1], n) for n in names])
        restored = saved_objects(network.run(network.nodes[-1], "snapshot"))
        check(restored == saved_objects(snapshot), "the restored objects differ from the snapshot")


@dataclass
class Sample:
    operation: str
    # Seconds from the start of the outage to that of the request.
    started_s: float
    latency_s: float
    failure: str | None


def outage_client(survivors: list[Node], start: float, names: list[str]) -> list[Sample]:
    """Reads and overwrites objects through random nodes, without a retry."""
    samples = []
    while (begin := time.monotonic()) < start + OUTAGE_S:
        node, name = random.choice(survivors), random.choice(names)
        mode, verb = random.choice(("safe", "fast")), random.choice(("read", "write"))
        if verb == "read":
            response = node.read(name, mode)
            is_success = (response.status, response.body) == (200, name.encode())
        else:
            response = node.write(name, mode)
            is_success = 200 <= response.status < 300
        failure = None if is_success else f"{name}: {response}"
        samples.append(Sample(f"{mode} {verb}", begin - start, time.monotonic() - begin, failure))
    return samples


def outage(binary: str, kills_root: bool) -> None:
    """Kills one of 4 groups of 3. No survivor has accessed another group's objects before."""
    with fleet(binary, 3) as network:
        network.add_groups(grid(2, 2))
        homes, root = fill(network, 100), network.root()
        victim = next(group for group in network.groups if (group is root) == kills_root)
        names = [name for name, home in homes.items() if home is not victim]
        for member in victim.members:
            member.kill()
        client = partial(outage_client, network.running(), time.monotonic())
        # Each client has its own objects, so that no write fails by contention.
        shares = [names[number::OUTAGE_CLIENTS] for number in range(OUTAGE_CLIENTS)]
        samples = [sample for share in network.map(client, shares) for sample in share]

        parts = {"first second": [sample for sample in samples if sample.started_s < 1]}
        for operation in ("safe read", "safe write", "fast read", "fast write"):
            parts[operation] = [sample for sample in samples if sample.operation == operation]
        missed = []
        for what, part in parts.items():
            check(part, f"{what}: no request was sent")
            failures = [sample.failure for sample in part if sample.failure]
            share = 1 - len(failures) / len(part)
            slowest = max(sample.latency_s for sample in part)
            print(f"{what}: {share:.3%} of {len(part)} succeeded, the slowest in {slowest:.2f} s")
            if share < SUCCESS_SHARE_MIN:
                missed.append(f"{what}: {share:.3%}, such as {failures[0]}")
        check(not missed, "; ".join(missed))


def run(name: str, step: Callable[[], None]) -> bool:
    """Runs a step, and returns whether it passed."""
    print(f"--- {name}", flush=True)
    start = time.monotonic()
    try:
        step()
    except SystemExit as failure:
        print(f"{failure} ({time.monotonic() - start:.0f} s)")
        return False
    print(f"passed ({time.monotonic() - start:.0f} s)")
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="default: %(default)s")
    parser.add_argument(
        "--idle-seconds", type=float, default=30, help="length of each idle measurement (30)"
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"default: {' '.join(STEPS)}")
    args = parser.parse_args()
    wanted = set(args.steps or STEPS)
    if unknown := wanted - set(STEPS):
        parser.error(f"there is no step {min(unknown)!r}, only {', '.join(STEPS)}")
    if not Path(args.binary).is_file():
        parser.error(f"{args.binary} does not exist: run `cargo build --release`, or pass --binary")
    # Each of 32 threads may have a connection to each of 100 nodes.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    failed: list[str] = []

    def run_wanted(steps: dict[str, Callable[[], None]]) -> None:
        for name, step in steps.items():
            if name.split()[0] in wanted and not run(name, step):
                failed.append(name)

    if wanted & {"idle", "sixty"}:
        with fleet(args.binary, 5) as network:
            shared_idle = partial(idle, network, args.idle_seconds)
            run_wanted({"idle": shared_idle, "sixty": partial(sixty, network)})
            network.retains_files = bool(failed)
    run_wanted(
        {
            "groups72": partial(groups72, args.binary),
            "hundred": partial(hundred, args.binary),
            "snapshots": partial(snapshots, args.binary),
            "outage of a group": partial(outage, args.binary, kills_root=False),
            "outage of the root": partial(outage, args.binary, kills_root=True),
        }
    )
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
