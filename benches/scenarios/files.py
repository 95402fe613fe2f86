#!/usr/bin/env python3
"""`nomad import` and `nomad export` of a CSV file at a group of three, beside batches that are already encoded."""

import argparse
import csv
import json
import random
import subprocess
import tempfile
import time
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from aged_group import process_figure
from fleet import WORLD, Fleet, check, fleet, grid
from triggers import BATCH, Json

# The baseline's requests in flight.
CLIENTS = 4


class Shop(NamedTuple):
    id: str
    x: float
    y: float
    name: str
    rating: int

    def put(self) -> Json:
        value = json.dumps({"name": self.name, "rating": self.rating}, separators=(",", ":"))
        position = {"x": self.x, "y": self.y}
        encoded = b64encode(value.encode()).decode()
        return {"put": {"id": self.id, "value": encoded, "contentType": "application/json", "position": position}}


def shops(count: int) -> Iterator[Shop]:
    """Yields the same rows in each call, in the order of their ids."""
    rng = random.Random(0)
    for number in range(count):
        x, y = (round(rng.uniform(0, WORLD), 6) for _ in range(2))
        yield Shop(f"shop:{number:09}", x, y, f"Shop {rng.randrange(10**9)}", rng.randrange(5))


def batch_rate(network: Fleet, count: int) -> float:
    def send(body: bytes) -> int:
        response = network.nodes[0].request("POST", "batch", body, nomad_mode="safe")
        return response.body.count(b'"status":201')

    puts, bodies = map(Shop.put, shops(count)), []
    while batch := list(islice(puts, BATCH)):
        bodies.append(json.dumps({"operations": batch}).encode())
    started = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        created = sum(pool.map(send, bodies))
    check(created == count, f"the batches have created {created} of {count} objects")
    return count / (time.monotonic() - started)


def measure(network: Fleet, command: str, file: Path, count: int, baseline: float) -> None:
    arguments = [network.binary, command, str(file), "--url", f"http://127.0.0.1:{network.nodes[0].rest}"]
    started, peak_kib = time.monotonic(), 0
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            # The peak that `wait4` returns would include this script's memory.
            peak_kib = max(peak_kib, process_figure(process.pid, "status", "VmHWM"))
            time.sleep(0.05)
    rate = count / (time.monotonic() - started)
    check(process.returncode == 0, f"nomad {command}: exit {process.returncode}")
    print(f"{command}: {rate:.0f} rows/s, {rate / baseline:.2f} of the batches, {peak_kib / 1024:.0f} MiB", flush=True)


def check_export(file: Path, count: int) -> None:
    with file.open(newline="", encoding="utf-8-sig") as lines:
        for row, shop in zip(csv.DictReader(lines), shops(count), strict=True):
            exported = Shop(row["id"], float(row["x"]), float(row["y"]), row["name"], int(row["rating"]))
            check(exported == shop, f"the export has {exported} instead of {shop}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/nomad", help="the program")
    parser.add_argument("--rows", type=int, default=1_000_000, help="in the file")
    args = parser.parse_args()
    with fleet(args.binary, 3) as network:
        network.add_groups(grid(1, 1))
        baseline = batch_rate(network, args.rows)
    print(f"batches: {baseline:.0f} rows/s", flush=True)
    with fleet(args.binary, 3) as network, tempfile.TemporaryDirectory() as folder:
        network.add_groups(grid(1, 1))
        given, exported = Path(folder, "given.csv"), Path(folder, "exported.csv")
        with given.open("w", newline="", encoding="utf-8") as lines:
            writer = csv.writer(lines)
            writer.writerow(Shop._fields)
            writer.writerows(shops(args.rows))
        measure(network, "import", given, args.rows, baseline)
        measure(network, "export", exported, args.rows, baseline)
        check_export(exported, args.rows)


if __name__ == "__main__":
    main()
