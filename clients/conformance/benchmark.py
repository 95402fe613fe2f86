"""Compares each client's rate of concurrent calls with and without the pipeline, at one node."""

import statistics
import tempfile
import time
from pathlib import Path

from drivers import Driver
from nodes import ROOT, Node

CONCURRENCY = 64
ROUNDS = 3
DURATION_S = 0.7


def rate(driver: Driver, address: str, call: dict[str, str], *, pipeline: bool) -> float:
    driver.connect(address, pipeline=pipeline)
    requests = [{**call, "id": f"object:{n}"} for n in range(CONCURRENCY)]
    driver.parallel(requests=requests)
    start, count = time.monotonic(), 0
    while (elapsed := time.monotonic() - start) < DURATION_S:
        responses = driver.parallel(requests=requests)
        assert all("ok" in it for it in responses), responses
        count += len(responses)
    return count / elapsed


def compare(driver: Driver, address: str, call: dict[str, str]) -> str:
    rates: dict[bool, list[float]] = {True: [], False: []}
    for turn in range(ROUNDS):
        for pipeline in sorted(rates, reverse=turn % 2 == 0):
            rates[pipeline].append(rate(driver, address, call, pipeline=pipeline))
    on, off = map(statistics.median, rates.values())
    return f"{on:.0f}/s on a pipeline, {off:.0f}/s as requests, ratio {on / off:.2f}"


def main() -> None:
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as directory:
        node = Node(Path(directory), {})
        try:
            node.start()
            node.wait_until_ready()
            for driver in map(Driver, ["python_asyncio", "typescript", "rust"]):
                for call in [{"op": "put", "value": "x" * 100}, {"op": "get"}]:
                    print(f"{driver.name} {call['op']}: {compare(driver, node.address, call)}")
                driver.stop()
        finally:
            node.kill()


if __name__ == "__main__":
    main()
