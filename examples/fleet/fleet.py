"""Vehicles drive laps through London, and a geofence reports who enters and exits its zone."""

import argparse
import asyncio
import contextlib
import math
import sys
import time
from pathlib import Path

from nomad_store import AsyncClient, Fence, NomadError, OutcomeUnknown, Position

ZONE = "zone:centre"
REPORTS_PER_LAP = 20


def on_route(laps: float) -> Position:
    """Returns a point of a ring whose eastern half runs through the zone."""
    angle = 2 * math.pi * laps
    return Position.earth(lon=-0.17 + 0.04 * math.cos(angle), lat=51.51 + 0.01 * math.sin(angle))


async def drive(store: AsyncClient, id: str, head_start: float, lap_s: float) -> None:
    started = time.monotonic()
    while True:
        position = on_route(head_start + (time.monotonic() - started) / lap_s)
        # The first report creates the vehicle. The next one makes up for a report that is lost.
        with contextlib.suppress(OutcomeUnknown):
            await store.move(id, position, upsert=True, mode="fast")
        await asyncio.sleep(lap_s / REPORTS_PER_LAP)


async def report(store: AsyncClient) -> None:
    inside: set[str] = set()
    reported: set[str] = set()
    is_current = False
    # After a reconnect, a watch may repeat an event, or send a gap and then a new snapshot.
    async with store.watch(Fence(ZONE), prefix="vehicle:", kinds=["enter", "exit"]) as events:
        async for event in events:
            match event.kind:
                case "enter":
                    inside.add(event.id)
                case "exit":
                    inside.discard(event.id)
                case "gap":
                    inside, is_current = set(), False
                case "snapshotEnd":
                    is_current = True
            if is_current:
                for id in sorted(inside ^ reported):
                    print(id, "enters" if id in inside else "exits", ZONE, flush=True)
                reported = set(inside)


async def main(address: str, vehicles: int, lap_s: float, zone: bytes) -> None:
    async with AsyncClient(address) as store:
        await store.put(ZONE, zone, content_type="application/geo+json")
        drivers = [drive(store, f"vehicle:{n}", n / vehicles, lap_s) for n in range(vehicles)]
        await asyncio.gather(report(store), *drivers)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", nargs="?", default="localhost:8080", help="a node on Earth")
    parser.add_argument("--vehicles", type=int, default=3, help="how many (default: 3)")
    parser.add_argument("--lap", type=float, default=10, help="seconds per lap (default: 10)")
    options = parser.parse_args()
    if not (options.vehicles > 0 and options.lap > 0):
        parser.error("--vehicles and --lap must be above 0")
    shape = Path(__file__).with_name("zone.geojson").read_bytes()
    try:
        asyncio.run(main(options.address, options.vehicles, options.lap, shape))
    except NomadError as error:
        sys.exit(f"{error}\nThe fleet needs a node on Earth, such as `nomad dev --earth`.")
    except KeyboardInterrupt:
        pass
