#!/usr/bin/env python3
"""Recovery and backups of a group with a long history, on a small store and on a large one.

Finished steps are recorded in --dir, so the same command continues an interrupted run.
"""

import argparse
import json
import math
import random
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from aged_group import (
    FULL_LEN,
    HOUR_MS,
    MIB,
    AgedGroup,
    poll,
    process_figure,
    received_bytes,
    varint,
)
from fleet import check, until
from history import FLUSH_LEN, INTERVAL_MS, create, now_ms
from triggers import BATCH, VEHICLES, Json, send

Figures = dict[str, float]

SWEEP_INTERVAL_S = 8 * 3_600
# For the flushes, repairs and handoffs that follow a start.
START_S = 120


def measure_under_load(group: AgedGroup, work: Callable[[], object]) -> Figures:
    group.slowest_report_s = 0
    with group.under_load():
        figures = group.measure(work)
    return figures | {"slowest report, s": group.slowest_report_s}


def size_bytes(directory: Path) -> int:
    return sum(it.stat().st_size for it in directory.rglob("*") if it.is_file())


def restart(group: AgedGroup) -> Figures:
    """A member is killed and started. Counts the bytes that it reads until a search for shapes works."""
    node = group.nodes[-1]
    with group.under_load():
        node.kill()
        journals = (group.directory / str(node.number)).rglob("*.jnl")
        journal_bytes = sum(512 * it.stat().st_blocks for it in journals)
        started = time.monotonic()
        node.start()
        until("the indexes are loaded", 3_600, lambda: node.ask("GET", "/readyz?indexes=true")[0] == 200)
        until("shapes are found", 3_600, lambda: node.request("GET", "intersects?x=1&y=1").status == 200)
        read_bytes = process_figure(node.process.pid, "io", "rchar")
        seconds = time.monotonic() - started
        group.await_repair(node)
    return {"MiB read": read_bytes / MIB, "MiB of journals": journal_bytes / MIB, "seconds": seconds}


def absence(group: AgedGroup) -> Figures:
    """A member misses an hour of full segments, without load. An hour of empty ones gives the cost of the comparison."""
    survivor, *_, node = group.nodes
    figures = {}
    for name, length in [("MiB of the comparison", 1), ("MiB received", FULL_LEN)]:
        node.kill()
        figures["MiB missed"] = group.store_hour(length) / MIB
        until("it counts as dead", 60, lambda: any(it["state"] == "dead" for it in survivor.status()["members"]))
        node.start()
        group.await_repair(node)
        figures[name] = received_bytes(node.process.pid) / MIB
    return figures


def removal(group: AgedGroup) -> Figures:
    """A member is removed, and returns with its old store."""
    node = group.nodes[-1]
    removed = measure_under_load(group, lambda: group.kill_and_remove(node))
    node.start()
    returned = measure_under_load(group, lambda: group.await_repair(node))
    return removed | {f"{name} of the return": value for name, value in returned.items()}


def replacement(group: AgedGroup) -> Figures:
    """A member is removed, and an empty node takes its place."""

    def replace() -> None:
        group.kill_and_remove(group.nodes[-1])
        group.destroy(group.nodes[-1])
        group.await_repair(group.start_node())

    return measure_under_load(group, replace)


def backup(group: AgedGroup) -> Figures:
    """The first snapshot of a chain, and a second one after a further hour."""
    chain = group.directory / "chain"
    shutil.rmtree(chain, ignore_errors=True)
    figures = measure_under_load(group, lambda: group.command("snapshot", "--chain", str(chain)))
    added_bytes = group.store_hour(group.state["hours"][0])
    seconds = group.measure(lambda: group.command("snapshot", "--chain", str(chain)))["seconds"]
    return figures | {
        "MiB": size_bytes(chain / "001") / MIB,
        "MiB of the further hour": added_bytes / MIB,
        "MiB of the second": size_bytes(chain / "002") / MIB,
        "MiB of its other objects": (chain / "002/objects.snapshot.gz").stat().st_size / MIB,
        "seconds of the second": seconds,
    }


def restore(group: AgedGroup) -> Figures:
    """The chain of `backup` is restored into a new group, to which the vehicles already report."""
    directory = group.directory / "restored"
    shutil.rmtree(directory, ignore_errors=True)
    with closing(AgedGroup(group.binary, directory)) as target:
        target.open()
        chain = str(group.directory / "chain")
        figures = measure_under_load(target, lambda: target.command("restore", "--chain", chain))
        target.check_tracks(group)
    shutil.rmtree(directory)
    return figures


def majority(group: AgedGroup) -> Figures:
    """Two members are lost. The survivor founds a new group with its replicas, and two empty nodes join."""
    survivor = group.nodes[0]
    # Otherwise the survivor may lack what the other two have acknowledged.
    group.command("repair")
    name = survivor.status()["group"]
    for node in group.nodes[1:]:
        group.destroy(node)

    def recover() -> None:
        poll("the survivor has a new group", lambda: survivor.status().get("group") not in (None, name))
        poll("the salvage begins", lambda: survivor.status()["outbox"]["entries"])
        with group.under_load():
            group.await_members()
            group.complete()

    return group.measure(recover)


def writes(group: AgedGroup) -> Figures:
    """Each vehicle reports until its list has been flushed twice, at most once a second."""

    def written_bytes() -> int:
        return sum(process_figure(it.process.pid, "io", "write_bytes") for it in group.nodes)

    before = written_bytes()
    for _ in range(2 * FLUSH_LEN):
        time.sleep(1 - time.time() % 1)
        time_ms = now_ms()
        for first in range(0, VEHICLES, BATCH):
            group.report(first, time_ms)
    return {"bytes per report and node": (written_bytes() - before) / (2 * FLUSH_LEN * VEHICLES * len(group.nodes))}


def drive(name: str, start_ms: int) -> list[Json]:
    """An hour of reports with jitter, at up to 130 km/h, in degrees at the latitude of Berlin."""
    rng = random.Random(name)
    x, y, speed, heading = 5.0, 5.0, 15.0, 90.0
    moves: list[Json] = []
    for time_ms in range(start_ms, start_ms + HOUR_MS, INTERVAL_MS):
        speed = min(max(speed + rng.uniform(-4, 4), 0), 36)
        heading = (heading + rng.uniform(-40, 40)) % 360
        x += 10 * speed * math.sin(math.radians(heading)) / 67_800
        y += 10 * speed * math.cos(math.radians(heading)) / 111_200
        patch = {"speed": round(speed, 2), "heading": round(heading, 1), "accuracy": round(rng.uniform(3, 25), 1)}
        at = {"x": round(x, 6), "y": round(y, 6), "recordedAt": time_ms + rng.randrange(900)}
        moves.append({"id": name, **at, "patch": patch})
    return moves


def positions(group: AgedGroup) -> Figures:
    """Cars report an hour of a drive, under a rule without fields and under one with three. Counts ids and values."""
    node, start_ms, figures = group.nodes[0], group.state["last_ms"], {}
    hour = time.strftime("%Y%m%d%H", time.gmtime(start_ms // 1_000))
    for rule, fields in [("plain", []), ("fields", ["speed", "heading", "accuracy"])]:
        create(group, f"history/rules/{rule}", subjects=f"{rule}:", retention="1d", fields=fields)
        cars = [f"{rule}:{it}" for it in range(20)]
        for car in cars:
            send(group, drive(car, start_ms))
            # An erasure flushes the hour's part of the list.
            last_ms = start_ms + HOUR_MS - 1
            node.request("DELETE", f"history?id={car}&from={last_ms}&to={last_ms}")
        ids = [f"history:{car}/{hour}" for car in cars]
        values = [node.read(it.replace("/", "%2F")).body for it in ids]
        check(all(it.startswith(b"\2" + varint(FULL_LEN)) for it in values), "a segment lacks positions")
        stored_bytes = sum(map(len, ids)) + sum(map(len, values))
        figures[f"bytes, {rule}"] = stored_bytes / (len(cars) * FULL_LEN)
    return figures


def purge(group: AgedGroup) -> Figures:
    """`nomad history purge` has all three nodes rewrite their stores at once."""
    return measure_under_load(group, lambda: group.command("history", "purge"))


def republish(group: AgedGroup, first_sweep_after: float) -> Figures:
    """Restarts all nodes shortly before their next sweep, and counts all bytes between them until that has ended."""

    def total(*names: str) -> float:
        return sum(float(it.figures()[f"nomad_{name}"]) for it in group.nodes for name in names)

    def sent_bytes() -> float:
        return total("overlay_sent_bytes_total", "link_bytes_total")

    def is_idle() -> bool:
        return not total("overlay_sweep_seconds", "overlay_waiting_objects")

    poll("all is published", is_idle)
    library = subprocess.check_output(["faketime", "now", "printenv", "LD_PRELOAD"], text=True).strip()
    # The checkpoints follow within seconds.
    time.sleep(10)
    group.close()
    offset_s = round(SWEEP_INTERVAL_S - (time.monotonic() - first_sweep_after) - START_S)
    for node in group.nodes:
        node.settings |= {"LD_PRELOAD": library, "FAKETIME": f"+{offset_s}", "DONT_FAKE_MONOTONIC": 1}
        node.start()
    time.sleep(START_S)
    check(is_idle(), f"the work of the start has taken over {START_S} s")
    segments = len(group.state["hours"]) * VEHICLES
    before, published = sent_bytes(), total("overlay_published_total") + segments
    poll("the sweep begins", lambda: not is_idle())
    started = time.monotonic()
    poll("the sweep ends", lambda: total("overlay_published_total") >= published and is_idle())
    return {
        "bytes per republished segment": (sent_bytes() - before) / segments,
        "seconds of the republication": time.monotonic() - started,
    }


def growth(group: AgedGroup) -> Figures:
    """A second group joins, and both republish their objects. No step can follow."""
    started = time.monotonic()
    name = group.nodes[0].status()["group"]
    for _ in range(group.group_size):
        poll("the new node is ready", group.start_node().is_ready)

    def count() -> int:
        response = group.nodes[0].request("GET", f"objects?group={name}&prefix=vehicle:&count=true")
        return int(response.json()["count"]) if response.status == 200 else VEHICLES

    poll("vehicles are transferred", lambda: count() < VEHICLES)
    left = VEHICLES
    while (found := count()) != left:
        left = found
        time.sleep(30)
    return {"% in the fuller group": 100 * max(left, VEHICLES - left) / VEHICLES} | republish(group, started)


RECOVERY_STEPS = [restart, removal, replacement, backup, restore, absence, majority]
STEPS = {it.__name__: it for it in [*RECOVERY_STEPS, purge, writes, positions, growth]}


def warm_up(group: AgedGroup) -> None:
    """Gives the pending lists all lengths, as in a running fleet. Otherwise they would grow with a step's duration."""
    for length in range(FLUSH_LEN):
        time.sleep(1 - time.time() % 1)
        time_ms = now_ms()
        for first in range(0, VEHICLES, BATCH):
            if first * FLUSH_LEN // VEHICLES <= length:
                group.report(first, time_ms)
    time.sleep(1)


def run(args: argparse.Namespace, segments: int) -> dict[str, Figures]:
    with closing(AgedGroup(args.binary, args.dir.resolve() / f"{segments}x{args.positions}")) as group:
        done: dict[str, Figures] = group.state["steps"]
        steps = [name for name in args.steps or STEPS if name not in done]
        if not steps:
            return done
        group.open()
        group.create_rules()
        while len(group.state["hours"]) * VEHICLES < segments:
            group.store_hour(args.positions)
            print(f"{len(group.state['hours']) * VEHICLES} of {segments} segments are stored", end="\r", flush=True)
        warm_up(group)
        for name in steps:
            print(f"--- {name}, {segments} segments: {STEPS[name].__doc__}", flush=True)
            figures = STEPS[name](group)
            group.check_tracks(group)
            done[name] = {figure: round(value, 2) for figure, value in figures.items()}
            group.save()
            print(json.dumps(done[name]), flush=True)
        return done


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--dir", type=Path, default=Path("target/age"), help="for the stores and the results")
    parser.add_argument("--segments", default="100000,1000000", help="the stores' sizes; the first is the baseline")
    parser.add_argument("--positions", type=int, default=2, help=f"in each stored segment; a full one has {FULL_LEN}")
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(STEPS))
    args = parser.parse_args()
    for unknown in set(args.steps) - set(STEPS):
        parser.error(f"there is no step {unknown!r}, only {', '.join(STEPS)}")
    results = [run(args, int(it)) for it in args.segments.split(",")]
    for name in args.steps or STEPS:
        for figure, baseline in results[0][name].items():
            values = [it[name][figure] for it in results]
            ratio = f"{values[-1] / baseline:6.2f}" if baseline and len(values) > 1 else ""
            print(f"{name + ', ' + figure:>40}:", *(f"{it:10.1f}" for it in values), ratio)


if __name__ == "__main__":
    main()
